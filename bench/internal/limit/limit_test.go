package limit

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestStoredEntriesSurviveACrash(t *testing.T) {
	disk := vfs.NewCrashableMem()
	db, err := pebble.Open("log", &pebble.Options{FS: disk, Logger: quietLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	s := &logStore{raft.NewInmemStore(), db}
	const entries = 250
	for i := range uint64(entries) {
		if err := s.StoreLog(&raft.Log{Index: i + 1, Term: 3, Data: bytes.Repeat([]byte{byte(i)}, 247)}); err != nil {
			t.Fatal(err)
		}
	}
	// All entries must survive a crash that discards unsynced data.
	db, err = pebble.Open("log", &pebble.Options{FS: disk.CrashClone(vfs.CrashCloneCfg{}), Logger: quietLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	if n := await(t.Context(), t, db, 255, entries); n != entries {
		t.Errorf("got %d entries, want %d", n, entries)
	}
	if last, err := s.LastIndex(); last != entries || err != nil {
		t.Errorf("the last index is %d, %v", last, err)
	}
}

func TestGroupCommitsProposedEntries(t *testing.T) {
	// The leader of three nodes steps down if the machine stalls for longer than its lease.
	for _, nodes := range testscale.Pick([]int{1}, []int{1, 3}) {
		t.Run(strconv.Itoa(nodes), func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			g, err := OpenGroup(ctx, t.TempDir(), nodes)
			if err != nil {
				t.Fatal(err)
			}
			defer func() {
				if err := g.Close(); err != nil {
					t.Error(err)
				}
			}()
			const entries, size = 200, 255
			r, err := load.Run(ctx, load.Plan{Connections: 8, Operations: entries}, g.Proposer(size), nil)
			if err != nil || r.Succeeded != entries {
				t.Fatalf("%+v, %v", r, err)
			}
			for i, m := range g.members {
				if n := await(ctx, t, m.state, size, entries); n != entries {
					t.Errorf("%d entries are in the state of node %d, want %d", n, i, entries)
				}
			}
		})
	}
}

// await waits until db contains the wanted number of values of the given size, and returns the
// number that it found. Waiting is necessary because a follower may still be applying an entry
// after the leader has acknowledged it.
func await(ctx context.Context, t *testing.T, db *pebble.DB, size, want int) (n int) {
	t.Helper()
	waittest.Until(t, "the follower has applied them", func() bool {
		it, err := db.NewIter(nil)
		if err != nil {
			t.Fatal(err)
		}
		n = 0
		for valid := it.First(); valid; valid = it.Next() {
			if len(it.Value()) == size {
				n++
			}
		}
		if err := it.Close(); err != nil {
			t.Fatal(err)
		}
		return n >= want || ctx.Err() != nil
	})
	return n
}

func TestInvalidGroupIsRejected(t *testing.T) {
	if _, err := OpenGroup(t.Context(), t.TempDir(), 0); err == nil {
		t.Error("OpenGroup accepted zero nodes")
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := OpenGroup(ctx, t.TempDir(), 3); !errors.Is(err, context.Canceled) {
		t.Errorf("OpenGroup with a canceled context: got %v, want Canceled", err)
	}
}

func TestBareHandlerReturnsRequestedSize(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	out, in := io.Pipe()
	done := make(chan error, 1)
	go func() { done <- ServeHTTP(ctx, in) }()
	addr, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	addr = strings.TrimSpace(addr)
	c := client.NewConn(addr, time.Minute)
	for _, n := range []int{1, 612, 61_200} {
		status, body, err := c.Do(client.AppendRequest(nil, "GET", Path(n), addr, "token", nil))
		if err != nil || status != 200 || len(body) != n {
			t.Errorf("requested %d bytes: status %d, %d bytes, %v", n, status, len(body), err)
		}
	}
	if status, _, err := c.Do(client.AppendRequest(nil, "GET", "/size/huge", addr, "", nil)); status != 400 || err != nil {
		t.Errorf("requested an invalid size: status %d, %v", status, err)
	}
	cancel()
	if err := errors.Join(c.Close(), <-done); err != nil {
		t.Error(err)
	}
}
