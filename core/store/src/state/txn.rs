//! Transactions. The branches are chosen and all operations checked before anything is written, so
//! that nothing has to be undone.
//!
//! As in etcd, all compares see the keyspace before the transaction, including those of nested
//! transactions. Reads in a branch see the writes of earlier operations.

use prost::Message as _;

use super::change::{Change, Failure};
use super::compare;
use super::error::{ReadError, Rejection, StateError};
use super::keyspace::KeyVersion;
use super::range::{self, Total};
use super::scan::{self, Bounds, Slices};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RangeResponse, RequestOp, ResponseHeader, ResponseOp,
    TxnRequest, TxnResponse,
};
use crate::proto::mvccpb::KeyValue;
use crate::runtime::limit;

/// The chosen branch of a transaction, and of each transaction nested in it, in order.
struct Path {
    succeeded: bool,
    nested: Vec<Path>,
}

/// Keys are compared in pages of this size, so that a compare over the whole keyspace needs little
/// memory.
const COMPARE_PAGE: usize = 512;

impl Change<'_, '_> {
    /// Chooses the branches, checks the operations, and executes them.
    pub(super) fn txn(&mut self, request: &TxnRequest) -> Result<TxnResponse, Failure> {
        let path = self.decide(request)?;
        let mut operations = Vec::new();
        flatten(request, &path, &mut operations);
        self.check(&operations)?;
        let mut response = self.carry_out(request, &path)?;
        response.header = self.header();
        Ok(response)
    }

    fn decide(&mut self, request: &TxnRequest) -> Result<Path, StateError> {
        let mut succeeded = true;
        for compare in &request.compare {
            if !self.holds(compare)? {
                succeeded = false;
                break;
            }
        }
        let mut nested = Vec::new();
        for operation in branch(request, succeeded) {
            if let Some(Request::RequestTxn(request)) = &operation.request {
                nested.push(self.decide(request)?);
            }
        }
        Ok(Path { succeeded, nested })
    }

    /// Checks the operations in their order, so that the first mistake determines the error.
    fn check(&mut self, operations: &[&Request]) -> Result<(), Failure> {
        let mut deletes = Vec::new();
        for operation in operations {
            match operation {
                Request::RequestPut(request) => {
                    self.check_lease(request)?;
                    self.check_kept(request)?;
                }
                Request::RequestRange(request) => {
                    range::check_revision(self.view(), request.revision)?;
                }
                Request::RequestDeleteRange(request) => deletes.push(request),
                Request::RequestTxn(_) => {}
            }
        }
        self.check_deletes_fit(&deletes)
    }

    /// Checks that the key exists if the put keeps its value or lease.
    pub(super) fn check_kept(&mut self, request: &PutRequest) -> Result<(), Failure> {
        let keeps = request.ignore_value || request.ignore_lease;
        if keeps && self.keyspace.existing(&request.key)?.is_none() {
            Err(Rejection::KeyNotFound.into())
        } else {
            Ok(())
        }
    }

    /// Checks that the lease of a put exists.
    pub(super) fn check_lease(&mut self, request: &PutRequest) -> Result<(), Failure> {
        if request.lease != 0 && !self.keyspace.lease_exists(request.lease)? {
            Err(Rejection::LeaseNotFound.into())
        } else {
            Ok(())
        }
    }

    fn carry_out(&mut self, request: &TxnRequest, path: &Path) -> Result<TxnResponse, StateError> {
        let mut nested = path.nested.iter();
        let operations = branch(request, path.succeeded);
        let mut responses = Vec::with_capacity(operations.len());
        for operation in operations {
            let response = match &operation.request {
                Some(Request::RequestRange(request)) => {
                    Response::ResponseRange(self.range(request)?)
                }
                Some(Request::RequestPut(request)) => Response::ResponsePut(self.put(request)?),
                Some(Request::RequestDeleteRange(request)) => {
                    Response::ResponseDeleteRange(self.delete_range(request)?)
                }
                Some(Request::RequestTxn(request)) => {
                    let path = nested
                        .next()
                        .expect("the path has a step for each nested transaction");
                    Response::ResponseTxn(self.carry_out(request, path)?)
                }
                None => unreachable!("an empty operation does not pass validation"),
            };
            self.add_to_response(match &response {
                Response::ResponseRange(response) => response.encoded_len(),
                Response::ResponsePut(response) => response.encoded_len(),
                // Their parts are counted already.
                Response::ResponseDeleteRange(_) | Response::ResponseTxn(_) => 0,
            });
            responses.push(ResponseOp {
                response: Some(response),
            });
        }
        // etcd leaves the header of a nested response empty. The caller fills the outermost one.
        Ok(TxnResponse {
            header: Some(ResponseHeader::default()),
            succeeded: path.succeeded,
            responses,
        })
    }

    fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse, StateError> {
        if !self.reads_response() {
            return Ok(RangeResponse::default());
        }
        // The writer sees one state, with its own changes, until it commits.
        let pause = &mut |_| Ok(());
        let mut whole = Slices::whole(pause);
        let view = self.view();
        let read = range::range(
            self.keyspace.connection(),
            view,
            request,
            Total::Counted,
            &mut whole,
        );
        read.or_else(|error| match error {
            ReadError::State(error) => Err(error),
            ReadError::TooLong => {
                self.give_response_up();
                Ok(RangeResponse::default())
            }
            ReadError::Rejected(rejection) => {
                unreachable!("the revision was checked before: {rejection}")
            }
        })
    }

    /// Whether a compare is true for its key, or for every key in its range. A missing key compares
    /// like one whose numbers are all zero, but a value never matches a missing key.
    fn holds(&mut self, compare: &Compare) -> Result<bool, StateError> {
        if compare.range_end.is_empty() {
            let existing = self.keyspace.existing(&compare.key)?;
            return match existing {
                Some(existing) => self.matches(compare, &compare.key, &existing),
                None => Ok(compare::holds_for_nothing(compare)),
            };
        }
        let bounds = Bounds::new(&compare.key, &compare.range_end);
        let mut last: Option<bytes::Bytes> = None;
        loop {
            let page = scan::existing_keys(
                self.keyspace.connection(),
                &bounds,
                last.as_deref(),
                limit!("limit/page.keys", COMPARE_PAGE),
            )?;
            for (key, existing) in &page {
                if !self.matches(compare, key, existing)? {
                    return Ok(false);
                }
            }
            match (page.into_iter().next_back(), last) {
                (Some((key, _)), _) => last = Some(key),
                (None, None) => return Ok(compare::holds_for_nothing(compare)),
                (None, Some(_)) => return Ok(true),
            }
        }
    }

    /// Whether a compare is true for one existing key.
    fn matches(
        &mut self,
        compare: &Compare,
        key: &[u8],
        existing: &KeyVersion,
    ) -> Result<bool, StateError> {
        let mut kv = KeyValue {
            version: existing.version,
            create_revision: existing.created,
            mod_revision: existing.modified(),
            lease: existing.lease,
            ..KeyValue::default()
        };
        if compare::reads_value(compare) {
            kv.value = self.keyspace.value(key, existing)?;
        }
        Ok(compare::holds(compare, &kv))
    }
}

fn branch(request: &TxnRequest, succeeded: bool) -> &[RequestOp] {
    if succeeded {
        &request.success
    } else {
        &request.failure
    }
}

/// The operations that will run, in order, including those of nested transactions.
fn flatten<'r>(request: &'r TxnRequest, path: &Path, into: &mut Vec<&'r Request>) {
    let mut nested = path.nested.iter();
    for operation in branch(request, path.succeeded)
        .iter()
        .filter_map(|operation| operation.request.as_ref())
    {
        if let Request::RequestTxn(inner) = operation {
            flatten(
                inner,
                nested
                    .next()
                    .expect("the path has a step for each nested transaction"),
                into,
            );
        } else {
            into.push(operation);
        }
    }
}
