package raftfsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// TestAllowances writes several times the quota to each kind of data that the quota does not count.
func TestAllowances(t *testing.T) {
	const quota = 1 << 20
	rules, user := command.Rules{Collection: "users", Type: "user"}, idOf(1)
	create := func(n int, json string) command.CreateEntities {
		return command.CreateEntities{Rules: rules, Items: []command.NewEntity{{ID: idOf(n), JSON: []byte(json)}}}
	}
	large := strings.Repeat("x", 50_000)
	queue := func(i int) command.Op {
		return command.QueueCalls{Calls: []command.NewCall{{ID: idOf(i), Function: "f", Args: []byte(large)}}}
	}
	for name, tc := range map[string]struct {
		kind  byte
		last  fault.Code
		write func(f *usageFixture, i int) command.Op
	}{
		"journals": {'j', "", func(f *usageFixture, _ int) command.Op {
			f.ok(command.KeepChanges{Collection: "users", Until: 1 << 50})
			return command.UpdateEntity{Rules: rules, Target: command.Target{ID: user}, Patch: []byte(`{"a":"` + large + `"}`)}
		}},
		"queued calls": {'u', fault.TooManyRequests, func(_ *usageFixture, i int) command.Op { return queue(i) }},
		"failed calls": {'u', "", func(f *usageFixture, i int) command.Op {
			f.ok(queue(i))
			op := command.ChangeCall{Change: command.FailCall}
			op.Call.ID = idOf(i)
			return op
		}},
		"tokens": {'A', "", func(_ *usageFixture, i int) command.Op {
			return command.PutToken{Hash: [32]byte{byte(i)}, Token: entity.Token{Kind: 1, Principal: user, Address: large[:25_000]}}
		}},
		"permissions": {'g', fault.QuotaExceeded, func(f *usageFixture, i int) command.Op {
			f.ok(create(i, "{}"))
			op := command.SetPermissions{Collection: "users", Owner: idOf(i)}
			for k := range 30 {
				op.Add = append(op.Add, fmt.Sprint("get:/", k, large[:1000]))
			}
			return op
		}},
		"counters": {'N', fault.QuotaExceeded, func(_ *usageFixture, i int) command.Op {
			delta := command.CounterDelta{Dimensions: entity.Dimensions{Category: fmt.Sprint(i, large[:200])}}
			for k := range 40 {
				delta.Increments = append(delta.Increments, command.Increment{Name: fmt.Sprint("c", k), By: 1})
			}
			return command.CreateEvents{Create: create(i, "{}"), Deltas: []command.CounterDelta{delta}}
		}},
		"feeds": {'F', fault.QuotaExceeded, func(f *usageFixture, i int) command.Op {
			if i == 2 {
				f.addFollowers(200)
			}
			return postOfUser(1000+i, 1)
		}},
		"names": {'d', fault.QuotaExceeded, func(_ *usageFixture, i int) command.Op {
			json := `{"` + large[:200] + `":{"a":1`
			for k := range 100 {
				json += fmt.Sprintf(`,"p%d":1`, k)
			}
			return creationIn(fmt.Sprint("c", i), i, json+"}}")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newUsageFixture(t)
			f.ok(command.SetQuota{Bytes: new(int64(quota))})
			f.ok(create(1, "{}"))
			for i := 2; i < 120; i++ {
				f.as(user, tc.write(f, i))
			}
			f.want(tc.last, user, tc.write(f, 120))
			if size := f.sizeOf(keys.KindRange(3, 16, tc.kind)); size < quota/4 || size > quota*3/2 {
				t.Errorf("%d bytes are stored under a quota of %d", size, quota)
			}
			switch name {
			case "counters": // Existing buckets can still be incremented.
				op := tc.write(f, 2).(command.CreateEvents)
				op.Create = create(200, "{}")
				f.want("", user, op)
			case "permissions": // A deletion frees the allowance.
				f.ok(command.DeleteEntity{Collection: "users", Target: command.Target{ID: idOf(2)}})
				f.want("", user, tc.write(f, 200))
			}
			if tc.last == fault.QuotaExceeded { // Another user still has a share.
				f.ok(create(900, "{}"))
				f.want("", idOf(900), tc.write(f, 901))
				// Administrators have a higher ceiling.
				f.ok(tc.write(f, 201))
				f.fill(func(i int) command.Op { return tc.write(f, 300+i) })
				if size := f.sizeOf(keys.KindRange(3, 16, tc.kind)); size > 3*quota {
					t.Errorf("an administrator stored %d bytes under a quota of %d", size, quota)
				}
			}
			f.mustVerify()
			f.checkReplica()
			f.ok(command.PurgeApplication{})
			if size := f.sizeOf(keys.AppRange(3, 16)) + f.sizeOf(tables.Tasks.Range(3)) + f.sizeOf(tables.Journals.Range(3)); size != 0 {
				t.Errorf("%d bytes remain after a purge", size)
			}
		})
	}
}

func TestLongOutcomesLeaveTheWindow(t *testing.T) {
	f := newUsageFixture(t)
	f.ok(command.SetQuota{Bytes: new(int64(1 << 20))})
	op := command.CreateEntities{Rules: command.Rules{Collection: "items", Type: "item"}}
	for i := range 100 {
		op.Items = append(op.Items, command.NewEntity{ID: idOf(i + 1), JSON: []byte("{}")})
	}
	cmd := command.Command{Request: requestOf(1), Op: op}
	for range 2 {
		if out := f.send(cmd); out.Fault != nil || len(out.Entities) != 100 {
			t.Fatalf("got %d entities and error %v", len(out.Entities), out.Fault)
		}
	}
	if size := f.sizeOf(keys.DedupRange(3, 0, 1<<60)); size > 200 {
		t.Errorf("the window holds %d bytes", size)
	}
	f.mustVerify()
	for range 2 {
		f.mustApply(entity.NoApp, command.ForgetAnswers{App: 16, Before: 1 << 50})
	}
	if out := f.send(cmd); out.Fault == nil || out.Fault.Code != fault.Timeout {
		t.Errorf("retry after the eviction: %v", out.Fault)
	}
}

// newAllowanceFixture returns a fixture with a quota of 1 MiB and the user with ID 1.
func newAllowanceFixture(t *testing.T) *usageFixture {
	f := newUsageFixture(t)
	f.ok(command.SetQuota{Bytes: new(int64(1 << 20))})
	f.ok(creationIn("users", 1, "{}"))
	return f
}

func creationIn(collection string, id int, json string) command.CreateEntities {
	return command.CreateEntities{Rules: command.Rules{Collection: collection}, Items: []command.NewEntity{{ID: idOf(id), JSON: []byte(json)}}}
}

func postOfUser(firstID, activities int) command.Post {
	op := command.Post{Create: creationIn("activities", firstID, "{}"), By: command.Publisher{User: idOf(1), Audience: entity.Followers}, Task: idOf(firstID)}
	for i := 1; i < activities; i++ {
		op.Create.Items = append(op.Create.Items, command.NewEntity{ID: idOf(firstID + i), JSON: []byte("{}")})
	}
	return op
}

func followOfUser(follower int) command.Connect {
	ref := func(id int) command.Ref {
		return command.Ref{Collection: "users", Target: command.Target{ID: idOf(id)}}
	}
	return command.Connect{Source: ref(follower), Verb: "following", Target: ref(1)}
}

func (f *usageFixture) addFollowers(n int) {
	for i := range n {
		f.ok(creationIn("users", 2+i, "{}"))
		f.ok(followOfUser(2 + i))
	}
}

func (f *usageFixture) charged(a tables.Allowance) int64 {
	used, _, err := tables.AllowanceUsage.In(16).Get(f.state.NewBatch(3), byte(a))
	return valueOrPanic(used, err)
}

func TestFeedsAreAdmittedWhenPosted(t *testing.T) {
	f := newAllowanceFixture(t)
	f.addFollowers(200)
	f.want(fault.QuotaExceeded, idOf(1), postOfUser(1000, 100))
	f.want("", idOf(1), postOfUser(1000, 50))
	f.want(fault.QuotaExceeded, idOf(1), postOfUser(2000, 50)) // The first post is still pending.
	f.ok(postOfUser(2000, 60))                                 // This also fills the reserve.
	f.ok(creationIn("users", 500, "{}"))
	f.want(fault.QuotaExceeded, idOf(500), followOfUser(500))

	stored := func() int { return f.sizeOf(keys.KindRange(3, 16, 'F')) + f.sizeOf(keys.KindRange(3, 16, 'f')) }
	before := stored()
	f.ok(command.Deliver{Activities: []entity.ActivityRef{{Seq: 1}}, Feeds: []entity.End{{Collection: f.peek("users").ID, Seq: 2}}})
	if got := stored() - before; got != 76 {
		t.Errorf("a delivery beyond the allowance stored %d bytes, want 76", got)
	}
	f.ok(command.StepTask{ID: idOf(1000), Finish: true})
	f.ok(command.StepTask{ID: idOf(2000), Finish: true})
	if got := f.charged(tables.FeedBytes); got != int64(stored()) {
		t.Errorf("%d bytes are charged for %d", got, stored())
	}
	f.want("", idOf(1), postOfUser(3000, 50))
	f.checkReplica()
	f.ok(command.PurgeApplication{})
	if size := f.sizeOf(keys.AppRange(3, 16)); size != 0 {
		t.Errorf("%d bytes remain after a purge", size)
	}
}

func TestFirstNamesAreFree(t *testing.T) {
	f := newAllowanceFixture(t)
	// Exhaust the allowance and the reserve from which users take their shares.
	for i := 0; i < 100 && f.charged(tables.NameBytes) <= 3<<19; i++ {
		json := `{"a":1`
		for k := range 100 {
			json += fmt.Sprintf(`,"p%0200d":1`, 100*i+k)
		}
		f.ok(creationIn("users", 2, json+"}"))
		f.deleteKeepingNames("users", 2)
	}
	f.want("", idOf(1), creationIn("users", 2, `{"username":"ann","email":"ann@example.org","activated":true}`))
	f.want("", idOf(1), creationIn("notes", 3, `{"text":"milk"}`))
	f.want("", idOf(2), followOfUser(2))
	f.want(fault.QuotaExceeded, idOf(1), creationIn("users", 4, `{"age":1}`))
	f.ok(creationIn("users", 4, `{"age":1}`))
	f.want("", idOf(1), creationIn("users", 5, `{"age":1}`))

	f.ok(command.SetQuota{Bytes: new(int64(0))})
	f.ok(command.SetQuota{Bytes: new(int64(1 << 20))})
	f.want("", idOf(1), creationIn("users", 6, `{"city":1}`))
}

func TestCounterCharges(t *testing.T) {
	f := newAllowanceFixture(t)
	const minute, year = 60_000, 365 * 24 * 3_600_000
	for i, inc := range []command.Increment{{Name: "a", By: 1}, {Name: "application.a", By: 1}, {Name: "b", Reset: true}} {
		for k, step := range []struct {
			time    int64
			charged bool
		}{{0, true}, {0, false}, {minute, true}, {year, true}, {year, false}} {
			before := f.charged(tables.CounterBytes)
			delta := command.CounterDelta{Time: step.time, Increments: []command.Increment{inc}}
			f.want("", idOf(1), command.CreateEvents{Create: creationIn("events", 10*i+k+2, "{}"), Deltas: []command.CounterDelta{delta}})
			if got := f.charged(tables.CounterBytes) - before; (got > 0) != step.charged {
				t.Errorf("event %d of %s was charged %d bytes", k, inc.Name, got)
			}
		}
	}
	f.checkReplica()
}

func TestInvalidTokensAreEvictedFirst(t *testing.T) {
	f := newAllowanceFixture(t)
	for i := range 60 {
		f.ok(command.PutToken{Hash: [32]byte{1, byte(i)}, Token: entity.Token{Kind: 1, Principal: idOf(2), Address: strings.Repeat("x", 25_000)}})
	}
	live := [32]byte{2}
	f.ok(command.PutToken{Hash: live, Token: entity.Token{Kind: 1, Principal: idOf(1)}})
	for i := range 2 * entity.MaxExtraTokens {
		f.ok(command.PutToken{Hash: [32]byte{3, byte(i)}, Token: entity.Token{Kind: 1, Principal: idOf(1), Expires: 1}})
		f.ok(command.PutToken{Hash: [32]byte{4, byte(i)}, Token: entity.Token{Kind: 1, Principal: idOf(1)}})
		f.ok(command.RevokeToken{Hash: [32]byte{4, byte(i)}})
	}
	for _, hash := range [][32]byte{live, {3}} {
		if stored := valueOrPanic(tables.Tokens.In(16).Has(f.state.NewBatch(3), hash)); stored != (hash == live) {
			t.Errorf("token %d: stored = %v", hash[0], stored)
		}
	}
}

func TestAccountCannotEvictMailboxLinks(t *testing.T) {
	f := newAllowanceFixture(t)
	for i := range 60 {
		f.ok(command.PutToken{Hash: [32]byte{1, byte(i)}, Token: entity.Token{Kind: 1, Principal: idOf(2), Address: strings.Repeat("x", 25_000)}})
	}
	links := []entity.Token{
		{Purpose: entity.TokenResetPassword, Address: "ann@example.org"},
		{Purpose: entity.TokenVerifyEmail, Address: "ann@example.org"},
		{Purpose: entity.TokenResetPassword},
	}
	for k, link := range links {
		link.Kind, link.Principal = 1, idOf(1)
		for i := range entity.MaxExtraTokens + 1 {
			f.ok(command.PutToken{Hash: [32]byte{2, byte(k), byte(i)}, Token: link})
		}
	}
	f.ok(command.DeleteEntity{Collection: "users", Target: command.Target{ID: idOf(1)}})
	for k, link := range links {
		for _, i := range []byte{0, entity.MaxExtraTokens} {
			if stored := valueOrPanic(tables.Tokens.In(16).Has(f.state.NewBatch(3), [32]byte{2, byte(k), i})); stored != (link.Address != "") {
				t.Errorf("token %d of link %d: stored = %v", i, k, stored)
			}
		}
	}
}

func TestOnlyLargeJournalsAreCut(t *testing.T) {
	f := newAllowanceFixture(t)
	f.ok(creationIn("orders", 2, "{}"))
	f.ok(command.KeepChanges{Collection: "orders", Until: 1 << 50})
	f.ok(command.KeepChanges{Collection: "users", Until: 1 << 50})
	update := func(collection string, id int) {
		f.ok(command.UpdateEntity{Rules: command.Rules{Collection: collection}, Target: command.Target{ID: idOf(id)}, Patch: fmt.Appendf(nil, `{"a":"%050000d"}`, f.index)})
	}
	size := func(collection string) int { return f.sizeOf(keys.ChangeRange(3, 16, f.peek(collection).ID)) }
	for range 20 { // Entries that have expired do not make a journal large.
		update("orders", 2)
		f.ok(command.CutChanges{Collection: "orders", Before: 1 << 50})
	}
	update("orders", 2)
	backlog := size("orders")
	for range 60 {
		update("users", 1)
	}
	if size("orders") != backlog || size("users") > 3<<19 {
		t.Errorf("orders has %d of %d bytes, and users has %d", size("orders"), backlog, size("users"))
	}
	f.mustVerify()
	f.checkReplica()
}
