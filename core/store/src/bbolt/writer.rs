//! Sorted keys become a file, from its first byte to its last.
//!
//! A tree is built from its leaves upwards. Each level has one page that is being filled, and a
//! full page is written at once, so memory does not grow with the file. The metas come first and
//! name the root, which comes last. So the same keys are written twice: the first time only to
//! learn the [`Extent`], and the second time with it.
//!
//! Every page but a lone root has at least two keys. bbolt panics when it merges a page whose
//! parent has no other child, and deleting keys is enough to make it merge.

use std::collections::BTreeMap;
use std::mem;

use super::page::{
    BRANCH, BUCKET, ELEMENT_BYTES, FREE_LIST, HEAD_BYTES, Head, LEAF, META, Meta, PageId,
};

/// Size of a page. bbolt reads files with pages of any size.
pub const PAGE_BYTES: usize = 4096;
/// Fewest keys of a page that has siblings.
const FEWEST_KEYS: usize = 2;
/// The page behind the two metas. It lists no free pages, because a new file has none.
const FREE_LIST_PAGE: PageId = PageId(2);

/// The facts of a whole file that its first pages state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    /// The root.
    pub root: PageId,
    /// Number of pages.
    pub pages: u64,
}

impl Extent {
    /// Size of the file.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }
}

/// Writes a file.
pub struct Writer {
    pages: Pages,
    /// The roots of the finished buckets.
    buckets: BTreeMap<Vec<u8>, PageId>,
    bucket: Option<(Vec<u8>, Tree)>,
}

impl Writer {
    /// Begins a file of the given extent. To find the extent out, write once with the default.
    #[must_use]
    pub fn new(extent: Extent) -> Self {
        let mut ready = Vec::new();
        for number in 0..2 {
            let head = Head {
                id: PageId(number),
                kind: META,
                count: 0,
                overflow: 0,
            };
            let meta = Meta {
                page_bytes: PAGE_BYTES as u32,
                root: extent.root,
                free_list: FREE_LIST_PAGE,
                pages: extent.pages,
                // The next transaction has number 3 and replaces the second meta, the older one.
                transaction: 2 - number,
            };
            ready.extend_from_slice(&head.encode());
            ready.extend_from_slice(&meta.encode());
            fill_page(&mut ready);
        }
        let mut pages = Pages {
            next: FREE_LIST_PAGE,
            ready,
        };
        pages.add(&Node::new(FREE_LIST));
        Self {
            pages,
            buckets: BTreeMap::new(),
            bucket: None,
        }
    }

    /// Ends the bucket before, and begins one with this name.
    pub fn bucket(&mut self, name: &[u8]) {
        self.end_bucket();
        self.bucket = Some((name.to_vec(), Tree::new()));
    }

    /// Adds a key to the bucket. It must be greater than the one before, and not empty.
    pub fn put(&mut self, key: &[u8], value: &[u8]) {
        if let Some((_, tree)) = &mut self.bucket {
            tree.add(&mut self.pages, 0, key, &Content::Value(value));
        }
    }

    /// The bytes that are finished since the last call.
    pub fn take(&mut self) -> Vec<u8> {
        mem::take(&mut self.pages.ready)
    }

    /// Ends the file. Returns the rest of the bytes, and the extent that the file really has.
    #[must_use]
    pub fn finish(mut self) -> (Vec<u8>, Extent) {
        self.end_bucket();
        let mut tree = Tree::new();
        for (name, root) in &self.buckets {
            tree.add(&mut self.pages, 0, name, &Content::Bucket(*root));
        }
        let root = tree.finish(&mut self.pages);
        let extent = Extent {
            root,
            pages: self.pages.next.0,
        };
        (self.take(), extent)
    }

    fn end_bucket(&mut self) {
        if let Some((name, tree)) = self.bucket.take() {
            let root = tree.finish(&mut self.pages);
            self.buckets.insert(name, root);
        }
    }
}

/// Pages in the order in which they stand in the file.
struct Pages {
    next: PageId,
    ready: Vec<u8>,
}

impl Pages {
    fn add(&mut self, node: &Node) -> PageId {
        let id = self.next;
        let pages = node.bytes().div_ceil(PAGE_BYTES);
        let head = Head {
            id,
            kind: node.kind,
            count: u16::try_from(node.elements.len()).expect("a page has a few hundred elements"),
            overflow: short(pages - 1),
        };
        self.ready.reserve(pages * PAGE_BYTES);
        self.ready.extend_from_slice(&head.encode());
        // An element counts the way to its key from its own first byte.
        let mut way = node.elements.len() * ELEMENT_BYTES;
        for element in &node.elements {
            self.ready.extend_from_slice(&element.encode(short(way)));
            way = way + element.key + element.value - ELEMENT_BYTES;
        }
        self.ready.extend_from_slice(&node.data);
        fill_page(&mut self.ready);
        self.next.0 += pages as u64;
        id
    }
}

fn fill_page(bytes: &mut Vec<u8>) {
    bytes.resize(bytes.len().next_multiple_of(PAGE_BYTES), 0);
}

/// A length inside a page.
fn short(length: usize) -> u32 {
    u32::try_from(length).expect("a page has at most some megabytes")
}

/// The thing behind a key.
enum Content<'a> {
    Value(&'a [u8]),
    Bucket(PageId),
    Child(PageId),
}

/// Lengths of a key and its value, and where a branch leads.
struct Element {
    key: usize,
    value: usize,
    flags: u32,
    child: Option<PageId>,
}

impl Element {
    fn encode(&self, way: u32) -> [u8; ELEMENT_BYTES] {
        let [first, second, third, fourth] = match self.child {
            Some(PageId(child)) => [way, short(self.key), child as u32, (child >> 32) as u32],
            None => [self.flags, way, short(self.key), short(self.value)],
        };
        let mut bytes = [0; ELEMENT_BYTES];
        bytes[..4].copy_from_slice(&first.to_le_bytes());
        bytes[4..8].copy_from_slice(&second.to_le_bytes());
        bytes[8..12].copy_from_slice(&third.to_le_bytes());
        bytes[12..].copy_from_slice(&fourth.to_le_bytes());
        bytes
    }
}

/// A page that is being filled.
struct Node {
    kind: u16,
    elements: Vec<Element>,
    /// Keys and values, one behind the other.
    data: Vec<u8>,
}

impl Node {
    const fn new(kind: u16) -> Self {
        Self {
            kind,
            elements: Vec::new(),
            data: Vec::new(),
        }
    }

    fn bytes(&self) -> usize {
        HEAD_BYTES + self.elements.len() * ELEMENT_BYTES + self.data.len()
    }

    fn push(&mut self, key: &[u8], content: &Content<'_>) {
        let before = self.data.len();
        self.data.extend_from_slice(key);
        let (flags, child) = match content {
            Content::Value(value) => {
                self.data.extend_from_slice(value);
                (0, None)
            }
            Content::Bucket(root) => {
                self.data.extend_from_slice(&root.0.to_le_bytes());
                // A sequence number, which etcd does not use.
                self.data.extend_from_slice(&[0; 8]);
                (BUCKET, None)
            }
            Content::Child(page) => (0, Some(*page)),
        };
        self.elements.push(Element {
            key: key.len(),
            value: self.data.len() - before - key.len(),
            flags,
            child,
        });
    }

    fn append(&mut self, mut other: Self) {
        self.elements.append(&mut other.elements);
        self.data.append(&mut other.data);
    }

    /// The key under which the page above names this one.
    fn first_key(&self) -> &[u8] {
        let length = self.elements.first().map_or(0, |element| element.key);
        &self.data[..length]
    }
}

/// One level of a tree.
struct Level {
    /// A page that waits until the next one has enough keys to stand alone.
    full: Option<Node>,
    open: Node,
}

impl Level {
    const fn new(kind: u16) -> Self {
        Self {
            full: None,
            open: Node::new(kind),
        }
    }

    /// Adds a key. Returns a page when nothing can be added to it any more.
    fn add(&mut self, key: &[u8], content: &Content<'_>) -> Option<Node> {
        let more = match content {
            Content::Value(value) => value.len(),
            Content::Bucket(_) => 16,
            Content::Child(_) => 0,
        };
        let fits = self.open.bytes() + ELEMENT_BYTES + key.len() + more <= PAGE_BYTES;
        let enough = |node: &Node| node.elements.len() >= FEWEST_KEYS;
        if !fits && enough(&self.open) {
            let next = Node::new(self.open.kind);
            self.full = Some(mem::replace(&mut self.open, next));
        }
        self.open.push(key, content);
        self.full.take_if(|_| enough(&self.open))
    }

    /// The last page of the level.
    fn finish(self) -> Node {
        match self.full {
            // The open page has a single key. The full one becomes longer than usual by it.
            Some(mut full) => {
                full.append(self.open);
                full
            }
            None => self.open,
        }
    }
}

/// A tree in the making, its leaves first.
struct Tree {
    levels: Vec<Level>,
}

impl Tree {
    fn new() -> Self {
        Self {
            levels: vec![Level::new(LEAF)],
        }
    }

    fn add(&mut self, pages: &mut Pages, level: usize, key: &[u8], content: &Content<'_>) {
        if level == self.levels.len() {
            self.levels.push(Level::new(BRANCH));
        }
        if let Some(full) = self.levels[level].add(key, content) {
            let page = pages.add(&full);
            self.add(pages, level + 1, full.first_key(), &Content::Child(page));
        }
    }

    /// Writes the last page of each level. Returns the root.
    fn finish(mut self, pages: &mut Pages) -> PageId {
        let mut level = 0;
        loop {
            let finished = mem::replace(&mut self.levels[level], Level::new(LEAF)).finish();
            let page = pages.add(&finished);
            level += 1;
            if level == self.levels.len() {
                return page;
            }
            self.add(pages, level, finished.first_key(), &Content::Child(page));
        }
    }
}
