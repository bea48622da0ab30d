//! The synchronous half of the SQL databases. `core/docs/sql.md` has the design and the guarantees.
//!
//! A database is a sequence of SQLite's pages. The leader runs statements on an overlay, which
//! keeps all writes to itself. The log carries the changed bytes, and every node patches its pages.
//!
//! | file | what it holds |
//! |---|---|
//! | `pages` | a database as pages, and layers of changed pages over it |
//! | `patch` | the changed bytes of a page, and the parts of a change |
//! | `store` | the tables that hold all pages, and the commands that change them |
//! | `mvcc` | what the writer of these tables and their readers share in memory |
//! | `pins`, `sweep` | keeps old pages for their readers; deletes the others |
//! | `dump` | all databases in pieces, for snapshots and backups |
//! | `integrity` | whether stored pages make a database |
//! | `file` | a database as a plain SQLite file |
//! | `overlay`, `vfs` | the files that SQLite sees, and the functions by which it sees them |
//! | `buffer`, `spill` | one such file, and its pages on the disk |
//! | `scratch` | the disk space for temporary files |
//! | `session` | one client's connection |
//! | `authorizer`, `limits` | what a client may do, and how much |
//! | `connection` | keeps a statement between two of its rows |
//! | `portable` | the state of a connection that travels with its client |
//! | `shadow_tables` | keeps a client's schema away from the tables of FTS5 and R*Tree |
//! | `heap` | bounds the memory of a session |
//! | `interrupt`, `program`, `full_text` | end a statement wherever it is |
//! | `functions`, `scalar` | replace the functions of SQLite that no interrupt would end |
//! | `alter` | libSQL's `ALTER COLUMN` |
//! | `script` | splits SQL into statements, and says what each needs |
//! | `risk` | whether a request may commit |
//! | `hrana` | the messages of libSQL's protocol |
//! | `error` | errors for clients |

mod alter;
mod authorizer;
mod buffer;
mod connection;
mod dump;
mod error;
pub mod file;
mod full_text;
mod functions;
mod heap;
pub mod hrana;
mod integrity;
mod interrupt;
mod limits;
mod mvcc;
mod overlay;
mod pages;
pub mod patch;
mod pins;
mod portable;
mod program;
mod risk;
mod scalar;
mod scratch;
pub mod script;
mod session;
mod shadow_tables;
mod spill;
pub mod store;
mod sweep;
mod vfs;

pub use dump::{Dump, Scope, load};
pub use error::SqlError;
pub use heap::{THREAD_STACK_BYTES, bound_sessions};
pub use integrity::first_flaw;
pub use interrupt::Interrupter;
pub use limits::Limits;
pub use mvcc::Mvcc;
pub use pages::{Layer, PAGE_BYTES, Pages, Stack};
pub use pins::Pin;
pub use portable::Portable;
pub use risk::Risk;
pub use scratch::{SCRATCH_FILE, Scratch, Share};
pub use session::{Mode, Session};
pub use sweep::Sweep;
