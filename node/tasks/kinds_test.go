package tasks

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// countKeys returns the number of keys that app has in its partition.
func (w *fakeHost) countKeys(app entity.AppID) (n int) {
	w.t.Helper()
	v := w.Machines.View(appPartition)
	defer v.Close()
	it, err := v.Scan(keys.AppRange(appPartition, app))
	if err != nil {
		w.t.Fatal(err)
	}
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		n++
	}
	return n
}

// TestDeletedApplicationIsPurged verifies that a deleted application is purged only after its grace
// period, without affecting other applications. Its name can then be reused, but its numeric ID
// cannot.
func TestDeletedApplicationIsPurged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, entity.System, appPartition)
		organization, app := entity.NewID(), entity.NewID()
		w.do(entity.System, entity.Management, command.CreateOrganization{
			Name: "acme", Organization: command.NewEntity{ID: organization, JSON: []byte(`{"name":"acme"}`)},
			Owner: &command.NewEntity{ID: entity.NewID(), JSON: []byte(`{"username":"ada","email":"a@b.cd"}`)},
		})
		create := func(id entity.ID) {
			w.do(entity.System, entity.Management, command.CreateApplication{Organization: organization,
				Application: command.NewApplication{ID: id, Name: "shop", Partition: appPartition, Secret: "s"}})
		}
		remove := func(id entity.ID, at time.Time) {
			w.do(entity.System, entity.Management, command.DeleteApplication{Organization: organization, Application: id, PurgeAt: at.UnixMilli()})
		}
		create(app)
		rules := command.Rules{Collection: "items", Type: "item", Unique: []string{"name"}}
		for i := range 50 {
			for _, number := range []entity.AppID{16, 17} {
				w.do(appPartition, number, command.CreateEntities{Rules: rules, Items: []command.NewEntity{{ID: entity.NewID(), JSON: fmt.Appendf(nil, `{"name":"n%d"}`, i)}}})
			}
		}
		before := w.countKeys(17)
		_, stop := w.run(pollRarely, PurgeApplication(nil), countingKind(1))
		remove(app, time.Now().Add(time.Hour))
		waittest.Pass(time.Hour - time.Minute)
		if w.countKeys(16) == 0 {
			t.Error("application was purged too early")
		}
		orphan := entity.NewID() // ID of a task that belongs to the deleted application
		w.do(appPartition, 16, command.PutTask{Task: command.NewTask{ID: orphan, Kind: "count", Priority: entity.Idle, NotBefore: time.Now().Add(time.Hour).UnixMilli()}})
		waittest.Pass(2 * time.Minute)
		if n := w.countKeys(16); n != 0 {
			t.Errorf("%d keys are left", n)
		}
		if n := w.countKeys(17); n != before {
			t.Errorf("other application has %d keys, want %d", n, before)
		}
		if list := w.tasks(entity.System, entity.TaskReady); len(list) != 0 {
			t.Errorf("tasks are left: %+v", list)
		}
		v := w.Machines.View(entity.System)
		if _, ok, err := tables.Routes.Get(v, 16); ok || err != nil {
			t.Errorf("route was not deleted (error: %v)", err)
		}
		_ = v.Close()
		// A write that arrives after the purge is rejected.
		out, err := w.ProposeIn(t.Context(), appPartition, command.Command{App: 16, Op: command.CreateEntities{Rules: rules, Items: []command.NewEntity{{ID: entity.NewID()}}}})
		if err != nil || out.Fault == nil || out.Fault.Code != fault.NotFound {
			t.Errorf("write after the purge: got %v, %v; want NotFound", out.Fault, err)
		}
		// A task left over from the purged application is deleted when it becomes due.
		waittest.Pass(time.Hour)
		if _, ok := w.task(appPartition, orphan); ok {
			t.Error("task of a purged application was not deleted")
		}
		// A new application can reuse a deleted application's name. It can also be deleted while
		// the earlier application with that name is still waiting to be purged.
		second, third := entity.NewID(), entity.NewID()
		create(second)
		remove(second, time.Now())
		synctest.Wait()
		create(third)
		remove(third, time.Now())
		synctest.Wait()
		if n := w.countKeys(18); n != 0 {
			t.Errorf("next purged application still has %d keys", n)
		}
		stop()
		w.Close()
	})
}

// TestExpiredTokensAreDeleted verifies that expired tokens are deleted hourly, in small steps and
// from every application. Only one token expiry task must be created, even if several runners
// believe they are the leader.
func TestExpiredTokensAreDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		now := time.Now()
		for app := entity.AppID(16); app < 19; app++ {
			// Create a collection, so that the application has a storage key after its token keys.
			// The token scan must skip that key.
			w.do(appPartition, app, command.CreateCollections{Names: []string{"users"}})
			for i := range 600 {
				token := entity.Token{Kind: entity.PrincipalAppUser, Created: 1}
				switch i % 3 {
				case 0:
					token.Expires = now.UnixMilli() - 1
				case 1:
					token.Expires = now.Add(3 * time.Hour).UnixMilli()
				}
				w.do(appPartition, app, command.PutToken{Hash: [32]byte{byte(i), byte(i >> 8), byte(app)}, Token: token})
			}
		}
		left := func() (n int) {
			for app := entity.AppID(16); app < 19; app++ {
				v := w.Machines.View(appPartition)
				it, err := v.Scan(tables.Tokens.In(app).Range(appPartition))
				if err != nil {
					t.Fatal(err)
				}
				for ok := it.First(); ok; ok = it.Next() {
					n++
				}
				it.Close()
				v.Close()
			}
			return n
		}
		first, stop := w.run(pollRarely, ExpireTokens())
		_, stopOther := w.run(pollRarely, ExpireTokens())
		waittest.Pass(30 * time.Minute)
		if n := left(); n != 1800 {
			t.Errorf("%d tokens left within the margin, want all", n)
		}
		waittest.Pass(2 * time.Hour)
		if n := left(); n != 1200 {
			t.Errorf("%d tokens left, want 1200", n)
		}
		waittest.Pass(4 * time.Hour)
		if n := left(); n != 600 {
			t.Errorf("%d tokens remain, want only the non-expiring tokens", n)
		}
		list := w.tasks(appPartition, entity.TaskReady)
		if len(list) != 1 || list[0].ID != PeriodicTaskID("expire-tokens") || list[0].Done != 1200 || list[0].NotBefore <= time.Now().UnixMilli() {
			t.Errorf("tasks: %+v", list)
		}
		if c := first.Stats()[0]; c.Queued != 1 || c.Failures != 0 {
			t.Errorf("stats: %+v", c)
		}
		stop()
		stopOther()
		w.Close()
	})
}

// TestTokenSweepResumes verifies that the sweep resumes at the correct key for any per-step limit.
func TestTokenSweepResumes(t *testing.T) {
	w := newFakeHost(t)
	defer w.Close()
	want := 0
	for app := entity.AppID(16); app < 22; app++ {
		if app != 18 {
			w.do(appPartition, app, command.CreateCollections{Names: []string{"a", "b"}})
		}
		for i := range byte(app % 4) {
			w.do(appPartition, app, command.PutToken{Hash: [32]byte{i}, Token: entity.Token{Expires: 5}})
			want++
		}
	}
	for scanLimit := 1; scanLimit < 30; scanLimit++ {
		v := w.Machines.View(appPartition)
		var from []byte
		found, steps := map[command.TokenRef]bool{}, 0
		for ; ; steps++ {
			s := tokenSweep{before: 6, maxKeys: scanLimit, maxTokens: 2}
			if err := s.run(t.Context(), v, from); err != nil {
				t.Fatal(err)
			}
			for _, ref := range s.found {
				if found[ref] {
					t.Errorf("token %v found twice", ref)
				}
				found[ref] = true
			}
			if from = s.next; from == nil || steps > 100 {
				break
			}
		}
		v.Close()
		if len(found) != want || steps > 100 {
			t.Errorf("with a limit of %d keys per step, found %d tokens in %d steps, want %d", scanLimit, len(found), steps, want)
		}
	}
}

// TestEdgesOfDeletedEntitiesAreRemoved verifies that all edges are removed, both for an entity with
// more edges than one command can delete and for several entities deleted together.
func TestEdgesOfDeletedEntitiesAreRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		rules := command.Rules{Collection: "items", Type: "item"}
		ids := make([]entity.ID, 1000)
		create := command.CreateEntities{Rules: rules}
		for i := range ids {
			ids[i] = entity.NewID()
			create.Items = append(create.Items, command.NewEntity{ID: ids[i], JSON: []byte("{}")})
		}
		w.do(appPartition, 16, create)
		ref := func(i int) command.Ref {
			return command.Ref{Collection: "items", Target: command.Target{ID: ids[i]}}
		}
		for hub := range 2 {
			for i := range ids {
				w.do(appPartition, 16, command.Connect{Source: ref(hub), Verb: "likes", Target: ref(i)})
				w.do(appPartition, 16, command.Connect{Source: ref(i), Verb: "likes", Target: ref(hub)})
			}
		}
		w.do(appPartition, 16, command.DeleteEntities{Collection: "items", IDs: ids[:2]})
		if list := w.tasks(appPartition, entity.TaskReady); len(list) != 1 || list[0].Kind != entity.TaskDropEdges {
			t.Fatalf("tasks: %+v", list)
		}
		_, stop := w.run(nil, DropEdges())
		waittest.Pass(time.Minute)
		if list := w.tasks(appPartition, entity.TaskReady); len(list) != 0 {
			t.Errorf("tasks are left: %+v", list)
		}
		v := w.Machines.View(appPartition)
		for seq := entity.Seq(3); seq <= 1000; seq++ {
			e, ok, err := storage.ReadEntity(v, 16, 1, seq)
			if err != nil || !ok || e.HasIn || e.HasOut {
				t.Fatalf("%d still has edges: %+v, %v", seq, e, err)
			}
		}
		_ = v.Close()
		// A task with a malformed body is marked as dead.
		broken := entity.NewID()
		w.do(appPartition, 16, command.PutTask{Task: command.NewTask{ID: broken, Kind: entity.TaskDropEdges, Body: []byte("x")}})
		waittest.Pass(time.Minute)
		if task, ok := w.task(appPartition, broken); !ok || task.State != entity.TaskDead {
			t.Errorf("task with malformed body: %+v", task)
		}
		w.do(appPartition, 16, command.CancelTask{ID: broken})
		stop()
		w.Close()
	})
}

// TestFinishedJobsExpire verifies that finished jobs are deleted after JobRetention and that
// unfinished jobs are retained.
func TestFinishedJobsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		finishedAt := time.Now().Add(2*time.Hour - JobRetention).UnixMilli() // The jobs expire in two hours.
		for app := entity.AppID(16); app < 18; app++ {
			for n := range byte(120) {
				state := entity.JobFinished
				if n%3 == 0 {
					state = entity.JobStarted
				}
				op := command.PutJob{
					Job: entity.Job{ID: entity.ID{0: byte(app), 15: n + 1}, Kind: entity.JobImport, State: state, Files: 1}, Files: []entity.JobFile{{State: state}},
				}
				if out, err := w.ProposeIn(t.Context(), appPartition, command.Command{App: app, Time: finishedAt, Op: op}); err != nil || out.Fault != nil {
					t.Fatal(err, out.Fault)
				}
			}
		}
		left := func() (n int) {
			for app := entity.AppID(16); app < 18; app++ {
				v := w.Machines.View(appPartition)
				list, err := storage.Jobs(v, app)
				if err != nil || v.Close() != nil {
					t.Fatal(err)
				}
				n += len(list)
			}
			return n
		}
		_, stop := w.run(pollRarely, ExpireJobs())
		waittest.Pass(90 * time.Minute)
		if n := left(); n != 240 {
			t.Errorf("%d jobs remain before expiration, want 240", n)
		}
		waittest.Pass(2 * time.Hour)
		if n := left(); n != 80 {
			t.Errorf("%d jobs remain, want only the unfinished jobs", n)
		}
		stop()
		w.Close()
	})
}

func TestLongLivedTokensOfDeletedUsersAreDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		const app = 16
		users := []entity.ID{entity.NewID(), entity.NewID()} // Only the first user exists.
		w.do(appPartition, app, command.CreateEntities{Rules: command.Rules{Collection: "users", Type: "user"}, Items: []command.NewEntity{{ID: users[0], JSON: []byte("{}")}}})
		for i, user := range users {
			token := entity.Token{Kind: entity.PrincipalAppUser, Principal: user, Created: 1, Expires: time.Now().AddDate(20, 0, 0).UnixMilli()}
			w.do(appPartition, app, command.PutToken{Hash: [32]byte{1, byte(i)}, Token: token})
		}
		_, stop := w.run(pollRarely, ExpireTokens())
		defer stop()
		waittest.Pass(2 * time.Hour)
		v := w.Machines.View(appPartition)
		defer v.Close()
		for i := range users {
			if _, stored, err := tables.Tokens.In(app).Get(v, [32]byte{1, byte(i)}); err != nil || stored != (i == 0) {
				t.Errorf("token %d: stored is %t, error is %v", i, stored, err)
			}
		}
	})
}
