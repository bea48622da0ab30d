//! The heads of pages, and metas.

/// Bytes before the elements of a page.
pub(super) const HEAD_BYTES: usize = 16;
/// Bytes of an element, which says where a key and its value stand.
pub(super) const ELEMENT_BYTES: usize = 16;
/// Bytes of a meta, which follows the head of its page.
pub(super) const META_BYTES: usize = 64;

/// A page that points to others.
pub(super) const BRANCH: u16 = 1;
/// A page with keys and values.
pub(super) const LEAF: u16 = 2;
/// A page that describes the file.
pub(super) const META: u16 = 4;
/// A page that lists free pages.
pub(super) const FREE_LIST: u16 = 16;

/// Marks an element whose value is a bucket.
pub(super) const BUCKET: u32 = 1;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

/// The number of a page. Its place in the file is this times the size of a page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PageId(pub u64);

/// The head of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) id: PageId,
    pub(super) kind: u16,
    /// Number of elements.
    pub(super) count: u16,
    /// Number of further pages that this one continues on.
    pub(super) overflow: u32,
}

impl Head {
    pub(super) fn encode(&self) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        bytes[..8].copy_from_slice(&self.id.0.to_le_bytes());
        bytes[8..10].copy_from_slice(&self.kind.to_le_bytes());
        bytes[10..12].copy_from_slice(&self.count.to_le_bytes());
        bytes[12..].copy_from_slice(&self.overflow.to_le_bytes());
        bytes
    }

    /// `None` when there are too few bytes.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let kinds = u32_at(bytes, 8)?;
        Some(Self {
            id: PageId(u64_at(bytes, 0)?),
            kind: (kinds & 0xffff) as u16,
            count: (kinds >> 16) as u16,
            overflow: u32_at(bytes, 12)?,
        })
    }
}

/// The description of a file as of one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Meta {
    pub(super) page_bytes: u32,
    pub(super) root: PageId,
    pub(super) free_list: PageId,
    /// Number of pages, free ones included.
    pub(super) pages: u64,
    pub(super) transaction: u64,
}

impl Meta {
    pub(super) fn encode(&self) -> [u8; META_BYTES] {
        let mut bytes = [0; META_BYTES];
        bytes[..4].copy_from_slice(&MAGIC.to_le_bytes());
        bytes[4..8].copy_from_slice(&VERSION.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.page_bytes.to_le_bytes());
        // Four bytes of flags, and behind the root a sequence number of eight: both are unused.
        bytes[16..24].copy_from_slice(&self.root.0.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.free_list.0.to_le_bytes());
        bytes[40..48].copy_from_slice(&self.pages.to_le_bytes());
        bytes[48..56].copy_from_slice(&self.transaction.to_le_bytes());
        let checksum = fnv1a(&bytes[..56]);
        bytes[56..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// `None` when the bytes are not a valid meta.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let is_valid = u32_at(bytes, 0)? == MAGIC
            && u32_at(bytes, 4)? == VERSION
            && u64_at(bytes, 56)? == fnv1a(bytes.get(..56)?);
        let meta = Self {
            page_bytes: u32_at(bytes, 8)?,
            root: PageId(u64_at(bytes, 16)?),
            free_list: PageId(u64_at(bytes, 32)?),
            pages: u64_at(bytes, 40)?,
            transaction: u64_at(bytes, 48)?,
        };
        is_valid.then_some(meta)
    }
}

/// The hash FNV-1a with 64 bits.
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    let found = bytes.get(at..)?.first_chunk()?;
    Some(u32::from_le_bytes(*found))
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    let found = bytes.get(at..)?.first_chunk()?;
    Some(u64::from_le_bytes(*found))
}
