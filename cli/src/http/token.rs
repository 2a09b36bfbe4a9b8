//! Reads the file of `--http-admin`.

use std::path::Path;

use super::Token;
use crate::output::error::CliError;
use crate::parse::text_file;

pub(crate) fn read_token(path: &Path) -> Result<Token, CliError> {
    let to_error = |error: String| CliError::BadInput(format!("--http-admin: {error}"));
    // The path is not quoted: it may be the token itself, given by mistake.
    let token = text_file::text(path)
        .map_err(|error| to_error(format!("the file with the token {error}")))?;
    // The error ends with a command that prints a token.
    Token::new(&token).map_err(|error| to_error(format!("{error} > {}", path.display())))
}
