//! `meshwork laws new`: writes an adapter to begin with.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use meshwork::internals::platform::shell_quoted;

use crate::cli::exit::{Exit, Failure};
use crate::cli::{input, output};

const JAVASCRIPT: (&str, &str) = ("meshwork-laws.mjs", include_str!("files/meshwork-laws.mjs"));
const PYTHON: (&str, &str) = ("meshwork_laws.py", include_str!("files/meshwork_laws.py"));

pub(super) fn run(file: &Path) -> Result<(), Failure> {
    let name = shell_quoted(&file.to_string_lossy());
    let (adapter, helper, next) = match file.extension().and_then(|it| it.to_str()) {
        Some("mjs") => (include_str!("files/cart.mjs"), Some(JAVASCRIPT), format!("meshwork laws check -- node {name}")),
        Some("py") => (include_str!("files/cart.py"), Some(PYTHON), format!("meshwork laws check -- python3 {name}")),
        Some("rs") => (
            include_str!("files/cart.rs"),
            None,
            "cargo add --dev meshwork-laws --git URL   # the repository of Meshwork, or file://CLONE\n  \
             cargo test                                # with the file in tests/ of your crate".into(),
        ),
        _ => {
            let failure = Failure::new(Exit::Usage, "the name must end in .mjs, .py or .rs");
            return Err(failure.hint("other languages use the JSON lines in docs/merge-adapters.md"));
        }
    };
    if let Some((name, code)) = helper {
        let path = file.with_file_name(name);
        match fs::read(&path) {
            Ok(present) if present == code.as_bytes() => {}
            Ok(_) => output::note(format_args!(
                "Kept {}, which differs from the helper of this release.",
                path.display()
            )),
            Err(_) => create(&path, code)?,
        }
    }
    create(file, adapter)?;
    output::line(format_args!(
        "Put your merge in place of the cart, and run:\n  {next}"
    ))
}

/// Writes a new file, and never replaces one.
fn create(path: &Path, text: &str) -> Result<(), Failure> {
    let write = || {
        path.parent().map(fs::create_dir_all).transpose()?;
        let written = File::create_new(path)?.write_all(text.as_bytes());
        written.inspect_err(|_| drop(fs::remove_file(path)))
    };
    match write() {
        Ok(()) => output::line(format_args!("Wrote {}.", path.display())),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(Failure::new(
            Exit::Refused,
            format!("{} exists already", path.display()),
        )
        .hint("choose another name")),
        Err(error) => Err(input::in_file(path)(error)),
    }
}
