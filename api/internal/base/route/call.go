package route

import (
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Call holds one request and the objects that its path names. It is not safe for concurrent use.
//
// The audit log records the caller, the objects and the result. A handler can add Req.Audit.Detail,
// which must not contain secrets.
type Call struct {
	Req       *wire.Request
	Cluster   cluster.Node
	Directory *directory.Directory

	// Org, App and Admin are the objects that {org}, {app} and {user} name in a management path. If
	// the route is [Public], [Invited] or [CheckedByHandler], they are nil for an unknown name. A
	// handler that creates or looks up such an object sets the field for the audit log.
	Org        *directory.Organization
	App        *directory.Application
	Admin      *directory.Account
	AppDeleted bool // whether App is already deleted; see [MayPurge]

	route    *Entry
	notFound error // error for the first name in the path that does not exist
	proposed int   // number of commands proposed so far
}

var _ records.Store = (*Call)(nil)

// Segment returns the path segment that matches the placeholder {name}, or "" if the route has no
// such placeholder.
func (c *Call) Segment(name string) string { return c.route.segment(c.Req.Segments(), name) }

// Now returns the time of the request, in Unix milliseconds.
func (c *Call) Now() int64 { return c.Req.Time().UnixMilli() }

// Read calls f with a linearizable view of an application's data, and closes the view afterward.
// Pass entity.Management to read the registry.
func (c *Call) Read(app entity.AppID, f func(*storage.View) error) error {
	return cluster.Read(c.Req.Context(), c.Cluster, app, f)
}

// Propose runs op and any further operations as one atomic command in the registry. It returns a
// rejection as an error. If the request has an idempotency key, a retry returns the outcome of the
// first attempt.
func (c *Call) Propose(op command.Op, then ...command.Op) (command.Outcome, error) {
	return c.ProposeIn(entity.Management, 0, op, then...)
}

// ProposeIn is like [Call.Propose], but runs the command in app. Row-level rules do not apply.
// now is the command's time in Unix milliseconds; 0 means the current time.
func (c *Call) ProposeIn(app entity.AppID, now int64, op command.Op, then ...command.Op) (command.Outcome, error) {
	if len(then) > 0 {
		op = command.Together{First: op, Then: then}
	}
	return c.Run(command.Unrestricted(), command.Command{App: app, Time: now, Op: op})
}

// Apply is like [Call.ProposeIn] for c.App, but returns only the error.
func (c *Call) Apply(op command.Op) error {
	_, err := c.ProposeIn(c.App.Number, 0, op)
	return err
}

// Run proposes the request's next command on behalf of a caller, with the idempotency key if the
// request has one.
func (c *Call) Run(by command.Caller, cmd command.Command) (command.Outcome, error) {
	hadProposed := c.Req.Proposed()
	key, named, err := c.Req.PrepareCommand(c.proposed)
	if err != nil {
		return command.Outcome{}, err
	}
	c.proposed++
	cmd.HideOrphans = !c.Req.ActionOf.IsZero()
	if named {
		cmd.Request = key.Command
		cmd.Idempotent = &command.Idempotent{Key: key.Key, Fingerprint: key.Fingerprint}
	}
	out, err := cluster.Run(c.Req.Context(), c.Cluster, by, cmd)
	if out.Conflict != nil { // The outcome is not recorded, so the next command takes its place.
		c.proposed--
		if !hadProposed {
			c.Req.RetractCommand()
		}
	}
	return out, err
}

// Proposed reports whether the call has proposed a command.
func (c *Call) Proposed() bool { return c.proposed > 0 }

// InitializeApp stores the initial quota and the default roles of c.App, unless the application has
// been used before.
func (c *Call) InitializeApp() error {
	return c.Directory.Initialize(c.Req.Context(), &c.App.Application.Application, c.App.Number)
}
