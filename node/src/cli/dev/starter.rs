//! `meshwork dev --new`: writes the app in `node/starter`.

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::{fs, io};

use meshwork_server::internals::client_package;

use crate::cli::exit::{Exit, Failure};
use crate::cli::output;
use crate::cli::output_file::unwritable;

macro_rules! files {
    ($($path:literal)+) => { &[$(($path, include_str!(concat!("../../../starter/", $path)))),+] };
}

const FILES: &[(&str, &str)] = files!(
    "README.md" "package.json" "index.html" "schema.json" "vite.config.js" "service-worker.js"
    "src/main.js" "src/session.js" "src/indicator.js" "src/updates.js" "src/elements.js"
    "src/style.css"
);
/// The sources have no leading dot, so that Git and Cargo treat them as ordinary files.
const HIDDEN_FILES: &[(&str, &str)] = files!("gitignore" "env.development" "env.production");

pub(super) fn write(app: &Path) -> Result<(), Failure> {
    let name = app.display().to_string();
    if let Some(found) = occupant(app).map_err(|error| unwritable(&name, &error))? {
        let message = format!("{name} is not empty: it has {}", output::one_line(&found));
        let failure = Failure::new(Exit::Refused, message);
        return Err(failure.hint("name a new or empty folder"));
    }

    write_files(app).map_err(|error| unwritable(&name, &error))?;

    output::line(format_args!(
        "wrote an app to {name}. In that folder, run:\n  \
         npm install\n  \
         meshwork dev --user ann --grant \"write users/{{sub}}/\"   # prints a token for ann\n  \
         npm run dev                                            # in a second terminal"
    ))
}

/// Returns an entry that keeps the app out of a folder. Those of a new Git repository do not.
fn occupant(folder: &Path) -> io::Result<Option<String>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries?,
    };

    let harmless = [".git", ".DS_Store", "README", "LICENSE"];
    for entry in entries {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !harmless.iter().any(|it| name.starts_with(it)) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

fn write_files(app: &Path) -> io::Result<()> {
    for (path, text) in FILES.iter().filter(|it| !app.join(it.0).exists()) {
        write_file(&app.join(path), text)?;
    }
    for (name, text) in HIDDEN_FILES {
        // A new repository may have a `.gitignore`.
        let path = app.join(format!(".{name}"));
        let separator = if path.exists() { "\n" } else { "" };
        let mut file = File::options().append(true).create(true).open(path)?;
        write!(file, "{separator}{text}")?;
    }

    // A copy of the client fits this program, also if no registry has its version.
    let vendored = app.join("vendor/meshwork");
    for (path, text) in client_package() {
        write_file(&vendored.join(path), text)?;
    }
    Ok(())
}

fn write_file(path: &Path, text: &str) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    fs::write(path, text)
}
