package audit

import (
	"context"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	defaultLimit = 100
	maxLimit     = 1000
	maxExamined  = 2000 // maximum number of events that one request reads
)

// Query selects a page of events. Create it with [NewQuery].
type Query struct {
	Organization *entity.ID // nil selects the events of all organizations and of the cluster

	action, actor, target, application, result, address string
	since, until                                        int64
	before                                              uint64
	limit                                               int
}

// NewQuery returns the query for the newest events.
func NewQuery() Query {
	return Query{until: math.MaxInt64, before: math.MaxUint64, limit: defaultLimit}
}

// Set applies a query parameter. It returns an IllegalArgument error if the name is unknown or the
// value is invalid.
func (q *Query) Set(name, value string) error {
	number, err := strconv.ParseInt(value, 10, 64)
	valid := value != ""
	want := "a non-empty string"
	switch name {
	case "action":
		q.action = value
	case "actor":
		q.actor = value
	case "target":
		q.target = strings.ToLower(value)
	case "application":
		q.application = value
	case "result":
		q.result = value
		valid = slices.Contains([]string{success, denied, failure, unknown}, value)
		want = "success, denied, failure or unknown"
	case "address":
		address, err := netip.ParseAddr(value)
		q.address = address.Unmap().WithZone("").String()
		valid, want = err == nil, "an IP address"
	case "since":
		q.since = number
		valid = err == nil && number >= 0
		want = "a time in milliseconds since the Unix epoch"
	case "until":
		q.until = number
		valid = err == nil && number >= 0
		want = "a time in milliseconds since the Unix epoch"
	case "limit":
		q.limit = int(number)
		valid, want = err == nil && number >= 1 && number <= maxLimit, "a number from 1 to "+strconv.Itoa(maxLimit)
	case "cursor":
		q.before = uint64(number)
		valid = err == nil && number >= 1
		want = "the cursor of an earlier response"
	default:
		return fault.New(fault.IllegalArgument, "unknown parameter %.100q; must be action, actor, target, application, result, address, since, until, limit or cursor", name)
	}
	if !valid {
		return fault.New(fault.IllegalArgument, "parameter %s must be %s", name, want)
	}
	return nil
}

func (q *Query) matches(e *entity.AuditEvent) bool {
	_, app, _ := strings.Cut(e.Application, "/")
	return e.Last >= q.since && e.Time < q.until &&
		(q.action == "" || strings.HasPrefix(e.Action+".", q.action+".")) &&
		(q.actor == "" || casefold.Equal(q.actor, e.ActorName) || strings.EqualFold(q.actor, e.Actor.String())) &&
		(q.application == "" || casefold.Equal(q.application, app) || casefold.Equal(q.application, e.Application)) &&
		(q.result == "" || q.result == e.Result) &&
		(q.address == "" || q.address == e.Address) &&
		strings.Contains(strings.ToLower(e.Target), q.target)
}

// Event is an event in a response.
type Event struct {
	ID           uint64 `json:"id"`
	Time         int64  `json:"time" doc:"Unix milliseconds"`
	LastTime     int64  `json:"lastTime" doc:"Unix milliseconds"`
	Count        uint64 `json:"count"`
	Actor        Actor  `json:"actor"`
	Address      string `json:"address,omitempty"`
	Action       string `json:"action"`
	Route        string `json:"route,omitempty"`
	Organization string `json:"organization,omitempty" doc:"UUID"`
	Application  string `json:"application,omitempty"`
	Target       string `json:"target,omitempty"`
	Detail       string `json:"detail,omitempty"`
	Result       string `json:"result" enum:"success,denied,failure,unknown"`
	Error        string `json:"error,omitempty"`
	Request      string `json:"request,omitempty"`
}

// Actor is the caller in an [Event].
type Actor struct {
	Type string `json:"type"`
	UUID string `json:"uuid,omitempty"`
	Name string `json:"name,omitempty"`
}

func optionalID(id entity.ID) string {
	if id.IsZero() {
		return ""
	}
	return id.String()
}

// Read returns the events that match q, newest first, including those that this node has queued.
// The cursor is empty on the last page. Other pages can have fewer events than the limit.
func (l *Log) Read(ctx context.Context, q *Query) (events []Event, cursor string, err error) {
	l.Wait(ctx)
	events = []Event{}
	err = cluster.Read(ctx, l.cluster, entity.Management, func(v *storage.View) error {
		seqs, err := storage.AuditSeqs(v, q.Organization, q.before, maxExamined+1)
		if err != nil {
			return err
		}
		for i, seq := range seqs {
			if i == maxExamined || len(events) == q.limit {
				cursor = strconv.FormatUint(seqs[i-1], 10)
				break
			}
			e, err := storage.ReadAuditEvent(v, seq)
			if err != nil {
				return err
			}
			if q.matches(&e) {
				events = append(events, Event{
					ID: seq, Time: e.Time, LastTime: e.Last, Count: e.Count, Actor: Actor{e.ActorType, optionalID(e.Actor), e.ActorName}, Address: e.Address, Action: e.Action, Route: e.Route,
					Organization: optionalID(e.Organization), Application: e.Application, Target: e.Target, Detail: e.Detail, Result: e.Result, Error: e.Error, Request: e.Request,
				})
			}
		}
		return nil
	})
	return events, cursor, err
}
