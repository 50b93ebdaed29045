//! The text that follows the options in the help. The files are wrapped by hand, at 80 columns.

/// Joins files of this folder with empty lines. Paths are relative to the calling file, which must
/// be in the parent folder.
macro_rules! help_text {
    ($($name:literal),+) => {
        concat!($(include_str!(concat!("help/", $name, ".txt")), "\n"),+).trim_end()
    };
}

pub(crate) use help_text;
