package api

import (
	"github.com/trellisdb/trellis/api/auth"
	"github.com/trellisdb/trellis/api/cluster"
	"github.com/trellisdb/trellis/api/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// maxRecordedRefusal is how many bytes of the message of a refusal are kept for other tries of its request.
const maxRecordedRefusal = 512

// settle makes the answer to a write agree with those to other tries under the same Idempotency-Key. The state machine
// sees to that for commands. But handlers look at the data first, and may answer without one. Then another try may have
// been first, and changed what they saw; or it is held up somewhere, and would have its effect after this answer.
func (p *Parts) settle(req *wire.Request, segments []string, reply *wire.Reply, failure error) (*wire.Reply, error) {
	reused := fault.Is(failure, fault.KeyReused)
	if !final(failure) || req.Proposed() && !reused {
		return reply, failure
	}
	once, ok, err := req.Once(0)
	if !ok || err != nil {
		return reply, failure
	}
	app, known := p.keeper(req, segments)
	if reused {
		return p.asConcluded(req, app, once.Concluded(), failure)
	}
	if known {
		switch first, err := p.conclude(req, app, once.Concluded(), failure); {
		case err != nil:
			return nil, err
		case first:
			return reply, failure
		}
	}
	if failure == nil {
		return reply, nil
	}
	// What an earlier try was to remove is gone, and what it was to create is there.
	switch was, err := cluster.Done(req.Context(), p.Cluster, app, once.Key, once.Print, command.RequestID{}); {
	case err != nil:
		return nil, err
	case was:
		return done(req), nil
	}
	return nil, failure
}

// final reports whether a client takes an answer for the last word on its request.
func final(failure error) bool {
	f := fault.OfClient(failure)
	return failure == nil || f != nil && f.Code != fault.TooManyRequests && f.Code != fault.RequestTimeout
}

// keeper returns the application that keeps the answers to a request, and whether the caller is known there or
// may do what he asks. Others leave no trace: they could fill its disk.
func (p *Parts) keeper(req *wire.Request, segments []string) (_ entity.AppID, known bool) {
	who := req.Principal
	if req.App != nil {
		return req.App.Number, who.App == req.App.ID || req.Access.May(auth.OpOf(req.Method()), req.Segments())
	}
	if ofApplication(segments) { // there is no such application
		return entity.Management, false
	}
	if named := dataOf(segments); named != nil {
		if app, _, err := p.resolve(req.Context(), named); err == nil {
			access, err := p.Access(req.Context(), who, app)
			return app.Number, err == nil && access.Everything()
		}
	}
	return entity.Management, who.Kind != auth.Anonymous && who.Kind != auth.AppUser
}

// conclude records that a request was answered without a command. first is false if a command has taken its key before.
func (p *Parts) conclude(req *wire.Request, app entity.AppID, as wire.Once, failure error) (first bool, err error) {
	var op command.Conclude
	if f := fault.OfClient(failure); f != nil {
		op.Code, op.Message = f.Code, fault.Clip(f.Message, maxRecordedRefusal)
	}
	_, err = cluster.Run(req.Context(), p.Cluster, command.Unbound(), command.Command{
		App: app, Request: as.Command, Op: command.Keyed{Key: as.Key, Print: as.Print, Op: op},
	})
	if !final(err) {
		return false, err
	}
	return !fault.Is(err, fault.KeyReused), nil
}

// asConcluded answers a request whose key is taken: as before, if it was another try of it that conclude has recorded.
func (p *Parts) asConcluded(req *wire.Request, app entity.AppID, as wire.Once, reused error) (*wire.Reply, error) {
	switch out, found, err := cluster.Recorded(req.Context(), p.Cluster, app, as.Key, as.Print); {
	case err != nil:
		return nil, err
	case !found:
		return nil, reused
	case out.Fault != nil:
		return nil, out.Fault
	}
	return done(req), nil
}

// done tells a client that an earlier try of its request was successful. It does not show what that was about.
func done(req *wire.Request) *wire.Reply {
	if req.App == nil {
		return wire.Management(req.Action()).Field("status", "ok")
	}
	return req.Root()
}
