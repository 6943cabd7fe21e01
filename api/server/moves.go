package server

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// MoveRequest is the body of POST /system/cluster/moves.
type MoveRequest struct {
	Application string `json:"application" doc:"organization/application"`
	To          any    `json:"to" doc:"number of the target partition, or \"new\" to add a dedicated partition"`
}

// MoveView describes the move of an application to another partition.
type MoveView struct {
	ID          uint32 `json:"id"`
	Application string `json:"application" doc:"organization/application, or an internal number after the application has been purged"`
	From        uint32 `json:"from" doc:"source partition"`
	To          uint32 `json:"to" doc:"target partition"`
	State       string `json:"state" enum:"copying,moved,done,aborted"`
	Bytes       uint64 `json:"bytes" doc:"uncompressed size of the data that the latest attempt has copied"`
	Percent     uint32 `json:"percent" doc:"estimated progress of the latest attempt"`
	Attempts    uint32 `json:"attempts" doc:"number of times that copying has started"`
	Started     int64  `json:"started" doc:"time of the request, in milliseconds since the Unix epoch"`
	Changed     int64  `json:"changed" doc:"time of the last change of state, in milliseconds since the Unix epoch"`
	Error       string `json:"error" doc:"reason why the move was aborted or, in the state moved, why the cleanup is waiting"`
}

// parseMoveRequest returns the application's name and the target in the body of a [MoveRequest].
func parseMoveRequest(body []byte) (name string, to entity.Partition, err error) {
	var req MoveRequest
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	d.UseNumber()
	if d.Decode(&req) != nil {
		return "", 0, fault.New(fault.IllegalArgument, `body must be {"application": "ORG/APP", "to": PARTITION}`)
	}
	if org, app, _ := strings.Cut(req.Application, "/"); org == "" || app == "" {
		return "", 0, fault.New(fault.IllegalArgument, "application must have the form ORG/APP (got %.100q)", req.Application)
	}
	if req.To == "new" {
		return req.Application, node.NewPartition, nil
	}
	number, _ := req.To.(json.Number)
	p, err := number.Int64()
	if err != nil || p < 1 || p > command.MaxPartitions {
		return "", 0, fault.New(fault.IllegalArgument, `to must be the number of an application partition, or "new" (got %.100s)`, fmt.Sprint(req.To))
	}
	return req.Application, entity.Partition(p), nil
}

// startMove handles POST /system/cluster/moves.
func (s *Server) startMove(c *route.Call) (*wire.Response, error) {
	out, err := proposePlanned(c, func() (command.Op, error) { return s.planMove(c) })
	if err != nil {
		return nil, err
	}
	return s.respondWithMove(c, wire.Management("move application").Status(http.StatusAccepted), uint32(out.Handled))
}

// proposePlanned proposes the operation that plan returns, if any. Otherwise, it prefers the
// outcome of an earlier attempt of the request, because a retry may fail checks that it has passed.
func proposePlanned(c *route.Call, plan func() (command.Op, error)) (command.Outcome, error) {
	op, failure := plan()
	if op != nil {
		return c.Propose(op)
	}
	key, hasKey, err := c.Req.IdempotencyKey(0)
	if err != nil {
		return command.Outcome{}, err
	}
	if !hasKey {
		return command.Outcome{}, failure
	}
	rec, found, err := cluster.Recorded(c.Req.Context(), c.Cluster, entity.Management, key.Key, key.Fingerprint, command.RequestID{})
	switch {
	case !found:
		return command.Outcome{}, cmp.Or(err, failure)
	case rec.Outcome.Fault != nil:
		return rec.Outcome, rec.Outcome.Fault
	}
	return rec.Outcome, nil
}

func (s *Server) planMove(c *route.Call) (command.Op, error) {
	body, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	name, to, err := parseMoveRequest(body)
	if err != nil {
		return nil, err
	}
	org, bare, _ := strings.Cut(name, "/")
	app, err := c.Directory.Application(c.Req.Context(), org, bare)
	if fault.Is(err, fault.OrganizationApplicationNotFound) {
		err = c.Read(entity.Management, func(v *storage.View) error { return unresolvedApplicationError(v, name) })
	}
	if err != nil {
		return nil, err
	}
	c.Req.Audit.Detail = "application=" + app.FullName()
	return s.Node.PlanMove(c.Req.Context(), app.Number, to)
}

// unresolvedApplicationError distinguishes an unknown name from that of an application that has
// been deleted, by itself or with its organization.
func unresolvedApplicationError(v *storage.View, name string) error {
	for _, rules := range []command.Rules{command.DeletedApplications(), command.Applications()} {
		records, found, err := storage.ReadCollectionID(v, entity.Management, rules.Collection)
		if found {
			_, found, err = storage.ReadEntityByAlias(v, entity.Management, records, "name", name)
		}
		if err != nil {
			return err
		} else if found {
			return fault.New(fault.Conflict, "application %.100q has been deleted", name)
		}
	}
	return fault.New(fault.EntityNotFound, "application %.100q not found", name)
}

// cancelMove handles DELETE /system/cluster/moves/{id}.
func (s *Server) cancelMove(c *route.Call) (*wire.Response, error) {
	id, err := strconv.ParseUint(c.Segment("id"), 10, 32)
	if err != nil {
		return nil, fault.New(fault.IllegalArgument, "move ID must be a number (got %.100q)", c.Segment("id"))
	}
	if _, err := c.Propose(node.MoveCancellation(uint32(id))); err != nil {
		return nil, err
	}
	return s.respondWithMove(c, wire.Management("cancel move"), uint32(id))
}

// respondWithMove adds a move that the request has changed to the response and the audit event.
func (s *Server) respondWithMove(c *route.Call, resp *wire.Response, id uint32) (*wire.Response, error) {
	list, err := s.Node.Moves(entity.WithFreshness(c.Req.Context(), entity.Freshness{Since: time.Now()}))
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(list, func(m entity.Move) bool { return m.ID == id })
	if i < 0 {
		return nil, fault.New(fault.EntityNotFound, "move %d is no longer listed", id)
	}
	v := s.moveView(&list[i])
	c.Req.Audit.Detail = fmt.Sprintf("application=%s move=%d from=%d to=%d", v.Application, id, v.From, v.To)
	return resp.Field("data", v), nil
}

// listMoves handles GET /system/cluster/moves.
func (s *Server) listMoves(c *route.Call) (*wire.Response, error) {
	list, err := s.Node.Moves(c.Req.Context())
	if err != nil {
		return nil, err
	}
	views := make([]MoveView, len(list))
	for i := range list {
		views[i] = s.moveView(&list[i])
	}
	return wire.Management("get moves").Field("data", views), nil
}

func (s *Server) moveView(m *entity.Move) MoveView {
	return MoveView{
		ID: m.ID, Application: s.Node.ApplicationName(m.App), From: uint32(m.From), To: uint32(m.To), State: m.State.String(),
		Bytes: m.Bytes, Percent: m.Percent, Attempts: m.Attempts, Started: m.Started, Changed: m.Changed, Error: m.Error,
	}
}
