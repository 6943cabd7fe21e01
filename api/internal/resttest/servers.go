package resttest

import (
	"context"
	"net/netip"
	"runtime"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// APIName is the host name of the API in tests of certificates.
const APIName = "api.example.org"

// StartWith starts a server with the given options and returns a guest client for its sandbox.
func StartWith(t *testing.T, opts apitest.Options) *apitest.Rest {
	t.Helper()
	return &apitest.Rest{T: t, Server: apitest.StartWith(t, opts)}
}

// StartBehindProxy starts a server that treats the test's own address as a trusted proxy.
func StartBehindProxy(t *testing.T) *apitest.Server {
	t.Helper()
	s, err := apitest.OpenWith(t.TempDir(), apitest.Options{Config: func(c *server.Config) {
		c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	}})
	if err != nil {
		t.Fatal(err)
	}
	apitest.Cleanup(t, func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// NewClusterOrganization returns an organization in a new cluster that is closed when the test
// ends.
func NewClusterOrganization(t *testing.T) *apitest.Server {
	t.Helper()
	cluster := apitest.StartCluster(t)
	s, err := cluster.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// PanicOnPoisons configures a single application partition and injects a bug: applying a command
// that creates entities in the collection "poisons" panics.
func PanicOnPoisons(c *server.Config) {
	c.Node.Partitions = 1
	c.Node.BeforeCommand = func(cmd *command.Command) {
		if op, ok := cmd.Op.(command.CreateEntities); ok && op.Rules.Collection == "poisons" {
			panic("injected bug")
		}
	}
}

// SuspendFirstMove keeps move 1 in the state "copying" until it is canceled.
func SuspendFirstMove(c *server.Config) {
	c.Node.BeforeMoveStep = func(ctx context.Context, m entity.Move, _ node.MoveStep) {
		if m.ID == 1 {
			<-ctx.Done()
		}
	}
}

// LiveHeap runs the garbage collector and returns the size of the heap in bytes.
func LiveHeap() int {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}
