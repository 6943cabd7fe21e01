package raftfsm

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// idempotentItem returns a command that creates an item and carries an idempotency key.
func idempotentItem(key, fingerprint, id int) command.Command {
	cmd := createItem(1000*key+fingerprint, id, `{}`)
	cmd.Idempotent = &command.Idempotent{Key: requestOf(1_000_000 + key), Fingerprint: requestOf(fingerprint)}
	return cmd
}

// TestKeyBelongsToOneRequest verifies that reusing an idempotency key for a different request is
// rejected until the record expires. This must also hold after a restart, within the same log
// entry, and after any number of other commands.
func TestKeyBelongsToOneRequest(t *testing.T) {
	const entries = 32
	f := newFixture(t, 3, entries)
	rejected := func(when string, out command.Outcome) {
		t.Helper()
		if out.Fault == nil || out.Fault.Code != fault.KeyReused || len(out.Entities) > 0 {
			t.Errorf("%s: %+v", when, out)
		}
	}
	mine, other := idempotentItem(1, 1, 1), idempotentItem(1, 2, 2)
	out := f.apply(mine, other)
	rejected("in one entry", out[1])
	again := func(when string) {
		t.Helper()
		if d := cmp.Diff(out[0], f.apply(mine)[0], ignoreWork); d != "" || out[0].Fault != nil {
			t.Errorf("%s (-first +retry):\n%s", when, d)
		}
		rejected(when, f.apply(other)[0])
	}
	again("immediately")
	second := idempotentItem(1, 1, 3)
	second.Request = requestOf(7)
	for range 2 {
		if out := f.apply(second)[0]; out.Fault != nil || out.Entities[0].ID != idOf(3) {
			t.Errorf("second command of the same request: unexpected outcome %+v", out)
		}
	}
	f.machine = f.open(3, entries)
	f.index += 2 * entries
	again("after a restart and many entries")
	forget := func(before int64) { f.run(command.ForgetAnswers{App: 16, Before: before}) }
	forget(mine.Time)
	again("while it is not old enough")
	forget(mine.Time + 1)
	if late := f.apply(other)[0]; late.Fault != nil {
		t.Errorf("after the idempotency record expired: %v", late.Fault)
	}
	f.mustVerify()
}

// TestOldestIdempotencyRecordsAreEvicted covers both the limit on the number of records and the
// limit on their total size.
func TestOldestIdempotencyRecordsAreEvicted(t *testing.T) {
	f := newFixture(t, 3, 0)
	f.machine.tx.Idempotency.MaxRecords, f.machine.tx.Idempotency.MaxBytes = 5, 4000
	known := func(key int) bool {
		out := f.apply(idempotentItem(key, 999, 999))[0]
		return out.Fault != nil && out.Fault.Code == fault.KeyReused
	}
	// Idempotency records are sharded by caller, using the last byte of the key. Keys that are
	// equal modulo 256 therefore simulate requests from the same caller.
	const one, other = 256, 1
	for n := range 6 {
		f.apply(idempotentItem(one*(1+n), 1, 1+n))
	}
	// The last call to known uses a key that has been evicted, so it stores a new idempotency
	// record as a side effect.
	if !known(6*one) || !known(2*one) || known(one) {
		t.Error("the retained records are not the five newest")
	}
	f.apply(idempotentItem(other, 1, 20), idempotentItem(other+256, 1, 21))
	for n := range 20 {
		f.apply(idempotentItem(one*(30+n), 1, 30+n))
	}
	if !known(other) || !known(other+256) || !known(one*49) || known(one*46) {
		t.Error("a busy caller evicted other callers' records instead of its own")
	}
	f.run(createItem(0, 50, `{"text":"`+strings.Repeat("x", 3880)+`"}`).Op)
	f.apply(command.Command{Time: 1000, App: 16, Request: requestOf(8), Idempotent: &command.Idempotent{Key: requestOf(9), Fingerprint: requestOf(9)},
		Op: command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(50)}}})
	if !known(one * 49) {
		t.Error("a large record evicted other callers' records")
	}
	f.mustVerify()
	f.run(command.PurgeApplication{})
	wantFault(t, f.apply(idempotentItem(100, 1, 1))[0], fault.NotFound, "application has been deleted")
	f.mustVerify()
}

func TestVerifyFindsCorruptIdempotencyRecords(t *testing.T) {
	const shard = 1_000_256 % 64
	key := requestOf(1_000_512)
	for _, tc := range []struct {
		what    string
		corrupt func(b *storage.Batch)
	}{
		{"want number 1", func(b *storage.Batch) { tables.ResponseRefs.In(16).Of(shard).Delete(b, 1) }},
		{"idempotency record 1 has no expiry entry", func(b *storage.Batch) { tables.ResponseRefs.In(16).Of(shard).Delete(b, 1) }},
		{"stored record has 0", func(b *storage.Batch) { tables.Responses.In(16).Of(shard).Delete(b, key) }},
		{"malformed idempotency record", func(b *storage.Batch) { b.Set(tables.Responses.In(16).Of(shard).Key(3, key), []byte("x")) }},
		{"next number 2 and 1 bytes", func(b *storage.Batch) {
			tables.ResponseShards.In(16).Put(b, shard, entity.ResponseTable{Next: 2, Bytes: 1})
		}},
		{"malformed idempotency shard", func(b *storage.Batch) { b.Set(tables.ResponseShards.In(16).Key(b.Partition(), shard), nil) }},
	} {
		f := newFixture(t, 3, 0)
		for n := range 3 {
			f.apply(idempotentItem(256*(1+n), 1, 1+n))
		}
		f.wantProblem(tc.what, tc.corrupt)
	}
}
