package webhooks

import (
	"encoding/json"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestWaitersOfDeletedWebhooksAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, canceled, woken := New(Parts{}), 0, new(atomic.Int64)
		for range 3 * MaxHooks {
			s.addWaiter(16, &idleWaiter{entity.NewID(), func() { canceled++ }, func() { woken.Add(1) }})
		}
		if woken.Load() != 0 {
			t.Error("an evicted waiter was woken immediately")
		}
		<-time.After(time.Minute)
		if canceled != MaxHooks || woken.Load() != MaxHooks {
			t.Errorf("canceled %d waiters and woke %d, want %d", canceled, woken.Load(), MaxHooks)
		}
	})
}

func taskOf(h *hook) *entity.Task {
	body, _ := json.Marshal(h)
	return &entity.Task{Body: body}
}

func TestStoppedWebhookIsNeverDue(t *testing.T) {
	step, err := New(Parts{}).deliver(t.Context(), taskOf(&hook{Paused: true, Headers: []byte("sealed")}), nil)
	if err != nil || step.Idle || step.NotBefore.UnixMilli() != never {
		t.Errorf("got step %+v and error %v", step, err)
	}
}

// Release 0.2 stored no secrets, and receivers still verify messages with the derived ones.
func TestSecretWithoutStoredValueIsDerived(t *testing.T) {
	dir, err := directory.New(directory.Config{CacheEntries: 1}, [32]byte{}, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	const want = "whsec_Xa1Vnewra7tZW2vz2NAVAEN3rHvtk31/mRQvtClq3+E="
	if got, err := New(Parts{Directory: dir, Key: [32]byte{1}}).secret(entity.ID{2}, 1, nil); err != nil || got != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

func TestUnreadableOldSecretIsSkippedAndDropped(t *testing.T) {
	dir, err := directory.New(directory.Config{CacheEntries: 1}, [32]byte{}, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	s, h := New(Parts{Directory: dir}), hook{Secret: 2, SealedOldSecret: []byte("unreadable"), OldSecretExpiry: never}
	if secrets, err := s.secrets(entity.ID{}, &h); err != nil || len(secrets) != 1 {
		t.Errorf("got %d secrets and error %v, want one secret", len(secrets), err)
	}
	h.OldSecretExpiry = 1
	body, changed, err := s.reseal(taskOf(&h))
	if h, _ = decodeHook(&entity.Task{Body: body}); err != nil || !changed || h.SealedOldSecret != nil {
		t.Errorf("reseal returned %s, %v, %v", body, changed, err)
	}
}
