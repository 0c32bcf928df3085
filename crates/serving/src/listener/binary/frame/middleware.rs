//! Answers the requests that a middleware forwards.

use wire::frame::MiddlewareReply;
use wire::{ReplyWriter, RequestRecord, Status};

use super::answer::RecordAnswer;
use super::wait::max_wait;
use super::{FrameOrigin, FrameResponder};
use crate::node::labels::ListenerFault;
use crate::node::{GatewayAnswer, Node};

pub(super) struct MiddlewareAnswer<'n> {
    answer: GatewayAnswer<'n>,
    /// Whether the middleware has sent all headers, and so lacks the list of those that the node reads.
    needs_list: bool,
}

impl FrameResponder<'_, '_> {
    /// Answers the next record, unless the responder has stopped before it.
    #[inline(never)]
    pub(super) fn answer_middleware_call(
        &mut self,
        record: RequestRecord<'_>,
        max_wait_us: Option<u32>,
    ) {
        if self.reply.is_none() {
            return;
        }
        let request = match record.decode_middleware_call(&self.frames[self.answered.count]) {
            Ok(request) => request,
            Err(status) => return self.refuse(status, ListenerFault::BadCheck),
        };
        let FrameOrigin { listener, may_defer, .. } = self.origin;
        let max_wait = max_wait(max_wait_us, may_defer);
        let submitted = match self.node.submit_middleware(self.now_ns, &request, listener, max_wait)
        {
            Ok(Some(submitted)) => submitted,
            Ok(None) => return self.push(Err(Status::OTHER_HEADERS)),
            Err(undecided) => return self.push(Err(undecided)),
        };
        self.count_if_unwaited(&submitted, max_wait_us);
        let needs_list = request.list_id == 0;
        let wants_details = request.added.details;
        let submitted = submitted.map(move |mut answer| {
            // The node may have needed the details itself.
            if !wants_details {
                answer.decision.details.clear();
            }
            RecordAnswer::Middleware(Box::new(MiddlewareAnswer { answer, needs_list }))
        });
        self.push_record(submitted, None);
    }
}

pub(super) fn write_answer(
    node: &Node,
    reply: &mut ReplyWriter<'_>,
    answer: &MiddlewareAnswer<'_>,
) {
    let MiddlewareAnswer { answer, needs_list } = answer;
    let settings = needs_list.then(|| node.settings());
    let list = settings.as_ref().map(|it| &it.header_list);
    let detail = answer.fault.map(|it| it.to_string()).unwrap_or_default();
    let fields = MiddlewareReply {
        status: answer.status,
        token: &answer.report,
        report_needs_bytes: answer.report_needs_bytes,
        report_statuses: answer.report_statuses.as_slice().into(),
        detail: detail.as_bytes(),
        lines: &answer.headers.to_lines(),
        list_id: list.map_or(0, |it| it.id()),
        list: list.map_or(b"", |it| it.as_bytes()),
    };
    reply.middleware(&answer.decision, answer.reset_at_ms, answer.slots.as_ref(), &fields);
}
