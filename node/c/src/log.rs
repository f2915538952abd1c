//! The function of the host that receives the log.

use core::ffi::{c_char, c_int};
use std::ffi::CString;

use meshwork_guest::log::{self, Level};

use crate::answer::{Context, Failure, OK, call};

type Receive = unsafe extern "C" fn(Context, c_int, *const c_char, *const c_char);

/// The levels with their numbers in the header.
const LEVELS: [(c_int, Level); 5] = [
    (1, Level::ERROR),
    (2, Level::WARN),
    (3, Level::INFO),
    (4, Level::DEBUG),
    (5, Level::TRACE),
];

#[unsafe(no_mangle)]
unsafe extern "C" fn meshwork_set_log(
    level: c_int,
    receive: Option<Receive>,
    context: Context,
) -> c_int {
    call(|| {
        let Some(receive) = receive else {
            log::turn_off();
            return Ok(OK);
        };
        let found = LEVELS.iter().find(|it| it.0 == level);
        let (_, level) = found.ok_or_else(|| Failure::invalid("the level must be from 1 to 5"))?;

        let forward = move |level, target: &str, message: &str| {
            let number = LEVELS.iter().find(|it| it.1 == level).map_or(0, |it| it.0);
            let target = terminated(target);
            let message = terminated(message);
            // SAFETY: the caller's function accepts its context, as the header requires.
            unsafe { receive(context, number, target.as_ptr(), message.as_ptr()) };
        };
        log::forward_to(*level, Box::new(forward));
        Ok(OK)
    })
}

fn terminated(text: &str) -> CString {
    CString::new(text.replace('\0', " ")).unwrap_or_default()
}
