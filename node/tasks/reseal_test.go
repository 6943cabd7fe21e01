package tasks

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/seal"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// TestCredentialsAreResealed verifies that credentials sealed with an old key are resealed after a
// new key is added.
func TestCredentialsAreResealed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		older, err := seal.NewRing([]byte("older"))
		if err != nil {
			t.Fatal(err)
		}
		newer, err := seal.NewRing([]byte("newer"), []byte("older"))
		if err != nil {
			t.Fatal(err)
		}
		only, err := seal.NewRing([]byte("newer"))
		if err != nil {
			t.Fatal(err)
		}
		const owners = 300
		ownerOf := func(i int) entity.ID { return entity.ID{0: 1, 14: byte(i >> 8), 15: byte(i)} }
		for i := range owners {
			id := ownerOf(i)
			pin := older.Seal([]byte(fmt.Sprint("pin", i)), [seal.NonceSize]byte{byte(i), byte(i >> 8)}, string(id[:]))
			w.do(appPartition, someApp, command.CreateEntities{
				Rules: command.Rules{Collection: "users", Type: "user"},
				Items: []command.NewEntity{{ID: id, Created: 1, JSON: []byte(`{}`), Credentials: []command.Credential{
					{Kind: entity.CredentialPin, Value: pin}, {Kind: entity.CredentialPassword, Value: []byte("$2a$10$hash")},
					{Kind: entity.CredentialProvider, Value: pin},
				}}},
			})
		}
		secretOwner, _ := entity.SecretIdentity(someApp, "KEY")
		w.do(appPartition, someApp, command.SetSecret{Name: "KEY", Sealed: older.Seal([]byte("secret"), [seal.NonceSize]byte{}, string(secretOwner[:]))})
		reseal := func(owner entity.ID, _ byte, sealed []byte) ([]byte, bool, error) {
			plain, stale, err := newer.Open(sealed, string(owner[:]))
			if err != nil || !stale {
				return nil, false, err
			}
			return newer.Seal(plain, [seal.NonceSize]byte(bytes.Repeat(owner[15:], seal.NonceSize)), string(owner[:])), true, nil
		}
		_, stop := w.run(nil, Reseal(Resealer{Value: reseal}, constantEpoch))
		waittest.Pass(30 * time.Minute)
		stop()
		v := w.Machines.View(appPartition)
		secret, _, err := v.Get(nil, tables.Secrets.In(someApp).Key(appPartition, "KEY"))
		if err != nil {
			t.Fatal(err)
		}
		if plain, _, err := only.Open(secret, string(secretOwner[:])); err != nil || string(plain) != "secret" {
			t.Fatalf("function secret: %q, %v", plain, err)
		}
		for i := range owners {
			id := ownerOf(i)
			for _, kind := range []byte{entity.CredentialPin, entity.CredentialProvider} {
				pin, _, err := tables.Credentials.In(someApp).Of(id).Get(v, kind)
				if err != nil {
					t.Fatal(err)
				}
				if plain, stale, err := only.Open(pin.Value, string(id[:])); err != nil || stale || string(plain) != fmt.Sprint("pin", i) {
					t.Fatalf("owner %d, kind %d: %q, stale %v, %v", i, kind, plain, stale, err)
				}
			}
			password, _, err := tables.Credentials.In(someApp).Of(id).Get(v, entity.CredentialPassword)
			if err != nil || string(password.Value) != "$2a$10$hash" {
				t.Fatalf("owner %d: the hash became %q, %v", i, password.Value, err)
			}
		}
		if err := v.Close(); err != nil {
			t.Fatal(err)
		}
		w.Close()
	})
}

func constantEpoch() string { return "epoch" }

func TestResealIsCompleteOnlyWhenNoTaskNeedsAnOldKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		defer w.Close()
		const count = 2*resealBatchSize + 1
		unreadable, contended, dead := entity.ID{1, 0}, entity.ID{1, 1}, entity.ID{1, 2}
		for i := range byte(count) {
			w.do(appPartition, someApp, command.PutTask{Task: command.NewTask{ID: entity.ID{1, i}, Kind: "sealed", Body: []byte("old")}})
		}
		w.do(appPartition, someApp, command.FailTask{ID: dead, Dead: true, Error: "failed"})
		run := func(epoch string, conflict bool) (result ResealResult, old int) {
			_, stop := w.run(nil, Reseal(Resealer{Bodies: map[string]func(*entity.Task) ([]byte, bool, error){
				"sealed": func(task *entity.Task) ([]byte, bool, error) {
					if task.ID == unreadable {
						return nil, false, errors.New("missing key")
					}
					if task.ID == contended && conflict {
						task.Revision++
					}
					return []byte("new"), string(task.Body) == "old", nil
				},
			}}, func() string { return epoch }))
			waittest.Pass(3 * time.Minute)
			stop()
			v := w.Machines.View(appPartition)
			defer v.Close()
			result, err := ReadResealResult(v)
			err = errors.Join(err, tables.Each(v, tables.Tasks, func(id entity.ID, task entity.Task) {
				if string(task.Body) == "old" {
					old++
				}
				if id == dead && (task.State != entity.TaskDead || task.LastError != "failed") {
					t.Errorf("the failed task became %+v", task)
				}
			}))
			if err != nil {
				t.Fatal(err)
			}
			return result, old
		}
		if r, old := run("", false); r.Complete || old != count {
			t.Errorf("without an epoch: %+v, %d old bodies", r, old)
		}
		if r, old := run("a", true); r.Complete || !strings.Contains(r.Error, unreadable.String()) || old != 2 {
			t.Errorf("with an unreadable body: %+v, %d old bodies", r, old)
		}
		w.do(appPartition, someApp, command.CancelTask{ID: unreadable})
		if r, old := run("a", true); r != (ResealResult{Epoch: "a"}) || old != 1 {
			t.Errorf("with conflicts: %+v, %d old bodies", r, old)
		}
		if r, old := run("a", false); !r.Complete || old != 0 {
			t.Errorf("finally: %+v, %d old bodies", r, old)
		}
	})
}
