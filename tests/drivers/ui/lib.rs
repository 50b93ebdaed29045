//! trybuild enables the features of dependencies only through a library.
