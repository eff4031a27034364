//! The recent activity of a broker's clients.

use std::time::{Duration, Instant};

use client::error::check;
use client::{Client, Error, ErrorKind, Result};
use client_stats::{Page, PageRequest, Window};
use protocol::DescribeLogDirsRequest;

/// The first version that has both tagged fields and an error code.
pub(crate) const VERSION_MIN: i16 = 3;
const PAGES_MAX: usize = 64;

/// All pages of a broker's table. No further page is requested after the timeout.
pub fn clients(client: &mut Client, window: Window, timeout: Duration) -> Result<Vec<Page>> {
    if client.version::<DescribeLogDirsRequest>()? < VERSION_MIN {
        return Err(unsupported());
    }
    read_pages(timeout, |cursor| {
        let unknown_tags = PageRequest { window, cursor }.tags();
        let request = DescribeLogDirsRequest { topics: Some(Vec::new()), unknown_tags };
        let response = client.call(&request)?;
        check(response.error_code, &None)?;
        Page::read(&response.unknown_tags).ok_or_else(unsupported)
    })
}

fn read_pages(timeout: Duration, mut read: impl FnMut(u32) -> Result<Page>) -> Result<Vec<Page>> {
    let started = Instant::now();
    let mut pages = vec![read(0)?];
    while let Some(cursor) = pages.last().map(|it| it.next).filter(|it| *it != 0) {
        if pages.len() == PAGES_MAX || started.elapsed() >= timeout {
            return Err(Error::new(ErrorKind::Timeout, "its list of clients did not end in time"));
        }
        pages.push(read(cursor)?);
    }
    Ok(pages)
}

fn unsupported() -> Error {
    let message = "it does not count clients, which needs Corelane 0.4 or later";
    Error::new(ErrorKind::UnsupportedApi, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_ends_at_its_last_page_at_the_limit_or_at_the_deadline() {
        for (pages, timeout, expected) in [
            (3, Duration::MAX, (3, true)),
            (3, Duration::ZERO, (1, false)),
            (1_000, Duration::MAX, (PAGES_MAX, false)),
        ] {
            let mut calls = 0;
            let result = read_pages(timeout, |cursor| {
                calls += 1;
                Ok(Page { next: (cursor + 1) % pages, ..Page::default() })
            });
            assert_eq!((calls, result.is_ok()), expected);
        }
    }
}
