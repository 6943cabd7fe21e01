package command

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// These constants limit the work that applying one command may take.
//
// The state machine rejects a command that would exceed its budget, and reports
// fault.RequestTooLarge. A bulk command instead stops early. Only its first item may use the whole
// budget; further items are processed only while the total work is below the threshold returned by
// [Slice].
const (
	// DefaultBudget is the budget that a node gives to every command that it proposes.
	DefaultBudget = 250 * work.Millisecond
	// MinBudget is the smallest valid budget.
	MinBudget = 100 * work.Microsecond

	maxBudget = 1 << 50 // upper limit that prevents arithmetic overflow
)

// Slice returns a soft work limit, which is one fifth of the given budget. Once that much work has
// been done, a bulk command stops early, and the remaining commands in the log entry are deferred
// to a later entry.
func Slice(budget work.Units) work.Units { return work.SliceOf(budget) }

// Ceiling returns the work that a command with the given budget cannot exceed under any allowance,
// from protocol 14. An entity can have been written with up to three times [DefaultBudget], and
// deleting it costs about as much, so the ceiling does not shrink with the budget.
func Ceiling(budget work.Units) work.Units { return 4 * max(budget, DefaultBudget) }

// ThrottledWork returns the part of a budget that a throttled command may use.
func ThrottledWork(budget work.Units) work.Units { return budget / 10 }

// ThrottledSlice is like [Slice] for a throttled command.
func ThrottledSlice(budget work.Units) work.Units { return ThrottledWork(budget) / 2 }

// Throttle returns a copy of an encoded command in which [Command.Throttled] is set. It returns a
// command without a work budget unchanged.
//
// A throttled command has a lower work limit, so a bulk command processes fewer items. If the limit
// is too low for an atomic command or for the first item of a bulk command, the command has no
// effect and sets [Outcome.Throttled]. Throttling never causes a rejection.
func Throttle(data []byte) []byte {
	if Kind(data[0]) != KindMetered {
		return data
	}
	data = slices.Clone(data)
	data[1] |= 1
	return data
}

// Origin identifies the application, the network and the user on whose behalf a command was
// proposed.
type Origin struct {
	App    entity.AppID
	Source uint32 // see [Command.Source]
	// User is the ID of the application user. It is zero for guests, administrators and the
	// server's own commands.
	User entity.ID
}

// OriginOf returns the origin of a command that [AppendCommand] has encoded, without decoding its
// operation. The result for malformed data is unspecified.
func OriginOf(data []byte) Origin {
	c := codec{Codec: record.Reader(data)}
	var cmd Command
	c.header(&cmd)
	return Origin{App: cmd.App, Source: cmd.Source, User: cmd.By.User}
}

// ProtocolOf returns the protocol version of an encoded command.
func ProtocolOf(data []byte) uint32 {
	c := codec{Codec: record.Reader(data)}
	var cmd Command
	c.header(&cmd)
	return cmd.Protocol
}

// divisible is an operation that may stop before its last item and report the number of unprocessed
// items in [Outcome.Remaining].
type divisible interface {
	// items returns the number of items of the operation.
	items() int
	// only returns a copy of the operation that is restricted to the items in [from, to).
	only(from, to int) Op
}

func (o CreateEntities) items() int        { return len(o.Items) }
func (o CreateEvents) items() int          { return len(o.Create.Items) }
func (o Post) items() int                  { return len(o.Create.Items) }
func (o Count) items() int                 { return len(o.Deltas) }
func (o ImportEntities) items() int        { return len(o.Items) }
func (o ImportEdges) items() int           { return len(o.Edges) }
func (o ImportFeeds) items() int           { return len(o.Parts) }
func (o ImportCounters) items() int        { return len(o.Parts) }
func (o RecordDeliveryResults) items() int { return len(o.Results) }
func (o DropJobs) items() int              { return len(o.Jobs) }
func (o ReindexStep) items() int           { return len(o.Seqs) }
func (o ClearStep) items() int             { return len(o.Seqs) }

func (o CreateEntities) only(from, to int) Op        { o.Items = o.Items[from:to]; return o }
func (o Count) only(from, to int) Op                 { o.Deltas = o.Deltas[from:to]; return o }
func (o ImportEntities) only(from, to int) Op        { o.Items = o.Items[from:to]; return o }
func (o ImportEdges) only(from, to int) Op           { o.Edges = o.Edges[from:to]; return o }
func (o ImportFeeds) only(from, to int) Op           { o.Parts = o.Parts[from:to]; return o }
func (o ImportCounters) only(from, to int) Op        { o.Parts = o.Parts[from:to]; return o }
func (o RecordDeliveryResults) only(from, to int) Op { o.Results = o.Results[from:to]; return o }
func (o DropJobs) only(from, to int) Op              { o.Jobs = o.Jobs[from:to]; return o }
func (o ReindexStep) only(from, to int) Op           { o.Seqs = o.Seqs[from:to]; return o }
func (o ClearStep) only(from, to int) Op             { o.Seqs = o.Seqs[from:to]; return o }

func (o CreateEvents) only(from, to int) Op {
	o.Create.Items = o.Create.Items[from:to]
	o.Deltas = o.Deltas[from:to]
	return o
}

func (o Post) only(from, to int) Op {
	o.Create.Items, o.Task = o.Create.Items[from:to], derive(o.Task, from)
	return o
}

// Tasks returns the IDs of all tasks that the operation may create, including those of any
// follow-up commands proposed by [Complete].
func (o Post) Tasks() []entity.ID {
	ids := []entity.ID{o.Task}
	for from := 1; from < len(o.Create.Items); from++ {
		ids = append(ids, derive(o.Task, from))
	}
	return ids
}

// MayStop reports whether an operation with a work budget may stop before its last item. Such an
// operation reports its progress in [Outcome.Remaining], unless its documentation specifies
// [Outcome.Handled].
func MayStop(op Op) bool {
	switch op.(type) {
	case divisible, UpdateEntities, DeleteEntities, Disconnect, Unlist:
		return true
	}
	return false
}

// MaxContinuations is the maximum number of follow-up commands that [Complete] proposes to finish
// creating the entities of one command. It bounds the work that a small request can cause.
const MaxContinuations = 64

// Complete runs a command by calling propose. If the command stops early, Complete proposes
// additional commands for the remaining items and returns the combined outcome, in which Remaining
// is zero.
//
// The request IDs of the additional commands are derived from the original ID, so a repeated call
// with the same ID applies each item at most once. If one of the commands fails, Complete returns
// that error or rejection with the entities and errors of the earlier commands, whose effects
// remain. Entities that have not been created after [MaxContinuations] commands are reported in
// [Outcome.Errors].
func Complete(cmd Command, propose func(Command) (Outcome, error)) (Outcome, error) {
	all, err := propose(cmd)
	if err != nil {
		return all, err
	}
	if all.Remaining == 0 {
		return all, nil
	}
	whole, ok := cmd.Op.(divisible)
	if !ok || all.Remaining >= whole.items() {
		return Outcome{}, fault.New(fault.Uncaught, "command of kind %d stopped unexpectedly with %d items remaining", cmd.Kind(), all.Remaining)
	}
	total, first := whole.items(), cmd.Request
	done := total - all.Remaining
	all.Remaining = 0
	if keyed := cmd.Idempotent; keyed != nil { // Only the first command carries the selection.
		cmd.Idempotent = &Idempotent{Key: keyed.Key, Fingerprint: keyed.Fingerprint}
	}
	for n, last := 0, done; done < total; n++ {
		if n == MaxContinuations && createsEntities(cmd.Op) {
			for ; done < total; done++ {
				all.Errors = append(all.Errors, ItemError{Index: done, Code: fault.RequestTooLarge,
					Message: "not created because the request exceeds its work limit; send this entity in another request"})
			}
			break
		}
		// Send at most twice as many items as the previous command processed. Sending all remaining
		// items every time would write a quadratic amount of data to the log.
		end := min(total, done+2*last)
		cmd.Op = whole.only(done, end)
		if first != (RequestID{}) {
			cmd.Request = derive(first, done)
		}
		out, err := propose(cmd)
		if err != nil || out.Fault != nil {
			out.Entities, out.Errors = all.Entities, all.Errors
			return out, err
		}
		last = end - done - out.Remaining
		if last < 1 {
			return Outcome{}, fault.New(fault.Uncaught, "command of kind %d made no progress", cmd.Kind())
		}
		all.Entities = append(all.Entities, out.Entities...)
		all.Handled += out.Handled
		for _, e := range out.Errors {
			e.Index += done
			all.Errors = append(all.Errors, e)
		}
		done += last
	}
	return all, nil
}

func createsEntities(op Op) bool {
	kind := op.kind()
	return kind == KindCreateEntities || kind == KindCreateEvents || kind == KindPost
}

// derive returns the ID for a follow-up command that resumes the original command at the given
// item.
func derive(id [16]byte, item int) [16]byte {
	sum := sha256.Sum256(binary.AppendUvarint(append([]byte("continuation"), id[:]...), uint64(item)))
	sum[6], sum[8] = sum[6]&0x0f|0x80, sum[8]&0x3f|0x80 // UUID version 8 (custom)
	return [16]byte(sum[:16])
}
