package push

import (
	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/push/provider"
)

// A worker is a goroutine that sends one message at a time, until its channel is closed. A pool
// gives a worker its next message if one is ready, because a new goroutine would have to grow its
// stack again.
type worker chan sendJob

// sendJob is a message for a worker to send.
type sendJob struct {
	sender  *senderHandle
	hasSlot bool // whether the send counts against Config.NodeInFlight
	item    *item
	message provider.Message
}

// sendResult reports the result of a completed send to the pool.
type sendResult struct {
	sendJob
	worker worker
	result provider.Result
}

// sendAsync hands the message of a delivery to a worker.
func (p *pool) sendAsync(o *senderHandle, it *item, hasSlot bool) {
	m := provider.Message{
		ID: MessageID(it.notif.id, it.id), Token: it.registration.token.Text, Payload: it.payload, Expires: it.notif.expires(),
		Priority: it.notif.priority, Attempt: int(it.attempts) + 1, Accepted: p.accepted[it.deliveryKey],
	}
	p.takeWorker() <- sendJob{o, hasSlot, it, m}
}

func (p *pool) takeWorker() worker {
	if last := len(p.idleWorkers) - 1; last >= 0 {
		w := p.idleWorkers[last]
		p.idleWorkers = p.idleWorkers[:last]
		return w
	}
	w := make(worker, 1)
	p.engine.done.Go(func() {
		for job := range w {
			p.sendResults <- sendResult{job, w, p.deliver(job)}
		}
	})
	return w
}

// stopIdleWorkers ends the workers that have no message, because no claim pays for their memory.
func (p *pool) stopIdleWorkers() {
	for _, w := range p.idleWorkers {
		close(w)
	}
	clear(p.idleWorkers)
	p.idleWorkers = p.idleWorkers[:0]
}

// handleSendResults handles first, and every other result that is already waiting.
func (p *pool) handleSendResults(first sendResult) {
	p.handleSendResult(first)
	for {
		select {
		case next := <-p.sendResults:
			p.handleSendResult(next)
		default:
			return
		}
	}
}

// deliver sends a message, and applies to the device what the service reports about its token.
func (p *pool) deliver(job sendJob) provider.Result {
	result := p.engine.send(job.sender.sender, job.message)
	switch {
	case result.TokenInvalid:
		panics.Run(p.engine.log, "push token", func() { p.engine.clearToken(p.queue, job.item, result.InvalidSince) })
	case result.NewToken != "":
		panics.Run(p.engine.log, "push token", func() { p.engine.replaceToken(p.queue, job.item, result.NewToken) })
	}
	return result
}

// send sends a message to a push service. The sender limits the time of each of its requests. If it
// panics, the message fails.
func (e *Engine) send(s provider.Sender, m provider.Message) (result provider.Result) {
	if panics.Run(e.log, "push provider", func() { result = s.Send(e.sending, m) }) {
		return result
	}
	return provider.FailNotifier("InternalError", "internal error in the push service client")
}
