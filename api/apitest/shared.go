package apitest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// shared holds servers that parallel tests share, each with its own organization. The servers run
// only while a test needs them, so they cannot disturb a serial test that measures the process.
type shared struct {
	open func(t *testing.T, dir string) (host, error)

	mu    sync.Mutex
	users int // number of tests that use the servers or are waiting to run
	host  host
	dir   string
}

// host is a server or a cluster.
type host interface {
	NewOrganization() (*Server, error)
	Close() error
}

var (
	sharedCluster = shared{open: func(t *testing.T, dir string) (host, error) { return OpenCluster(t, dir, useMemory) }}
	sharedServer  = shared{open: func(_ *testing.T, dir string) (host, error) {
		s, err := OpenWith(dir, Options{Empty: true, inMemory: true})
		return &singleHost{Server: s}, err
	}}
)

type singleHost struct {
	*Server
	orgs int
}

// NewOrganization implements host.
func (h *singleHost) NewOrganization() (*Server, error) {
	h.orgs++
	s, name := *h.Server, fmt.Sprint("org", h.orgs)
	s.App = "/" + name + "/sandbox"
	return &s, s.createOrganization(name, "dana-"+name)
}

// NewSharedRest is like [NewRest] but uses a new organization on a server that other tests share.
// The test must not depend on the organization's name, or inspect or change the server as a whole.
func NewSharedRest(t *testing.T) *Rest { t.Helper(); return sharedServer.rest(t) }

// NewClusterRest is like [NewSharedRest] but uses a shared three-node cluster. Call it in a subtest
// of a parallel test. Such subtests run last, which shortens the cluster's idle time.
func NewClusterRest(t *testing.T) *Rest { t.Helper(); return sharedCluster.rest(t) }

// RunOnNodeAndCluster marks t as parallel, and runs test against its own node and against the
// shared cluster. Requests to the cluster go to each node in turn, so the test also verifies that a
// write made on one node is visible on the others.
func RunOnNodeAndCluster(t *testing.T, test func(*testing.T, *Rest)) {
	t.Parallel()
	t.Run("one node", func(t *testing.T) { test(t, NewRest(t)) })
	t.Run("three nodes", func(t *testing.T) { test(t, NewClusterRest(t)) })
}

func (s *shared) rest(t *testing.T) *Rest {
	t.Helper()
	s.mu.Lock()
	s.users++
	s.mu.Unlock()
	t.Cleanup(func() {
		if err := s.release(); err != nil {
			t.Errorf("close shared servers: %v", err)
		}
	})
	t.Parallel()
	server, err := s.newOrganization(t)
	if err != nil {
		t.Fatal(err)
	}
	return &Rest{T: t, Server: server}
}

func (s *shared) newOrganization(t *testing.T) (*Server, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.host == nil {
		dir, err := os.MkdirTemp("", "trellis-shared")
		if err != nil {
			return nil, err
		}
		h, err := s.open(t, filepath.Join(dir, "data"))
		if err != nil {
			return nil, errors.Join(err, os.RemoveAll(dir))
		}
		s.host, s.dir = h, dir
	}
	return s.host.NewOrganization()
}

func (s *shared) release() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.users--
	if s.users > 0 || s.host == nil {
		return nil
	}
	h := s.host
	s.host = nil
	return errors.Join(h.Close(), os.RemoveAll(s.dir))
}

// CheckConsistency fails the test if "trellis check" would report a problem in the application data
// on any node.
func (r *Rest) CheckConsistency() {
	r.Helper()
	if r.Cluster == nil {
		v, err := r.Node.View(r.Context(), entity.FirstApp)
		r.checkPartition(v, err)
		return
	}
	for _, s := range r.Cluster.Servers {
		for p := entity.Partition(1); p <= 2; p++ {
			v, err := s.Node.LocalView(p)
			r.checkPartition(v, err)
		}
	}
}

func (r *Rest) checkPartition(v *storage.View, err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
	rep, err := verify.Partition(r.Context(), v)
	if err = errors.Join(err, v.Close()); err != nil {
		r.Fatal(err)
	}
	for _, problem := range rep.Problems {
		r.Errorf("check of partition %d failed: %s", rep.Partition, problem)
	}
}
