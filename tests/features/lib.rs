//! This package has no code. Its manifest selects features of dependencies for the tests.
