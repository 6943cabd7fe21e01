package apitest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/storage/entity"
)

// Cluster is a three-node cluster that runs in a single process.
type Cluster struct {
	Servers [3]*Server
	orgs    atomic.Int64
}

// StartCluster calls [OpenCluster] with databases in memory, and closes the cluster when the test
// ends.
func StartCluster(t testing.TB, edit ...func(*server.Config)) *Cluster {
	t.Helper()
	c, err := OpenCluster(t, t.TempDir(), append([]func(*server.Config){useMemory}, edit...)...)
	if err != nil {
		t.Fatal(err)
	}
	Cleanup(t, func() {
		if err := c.Close(); err != nil {
			t.Errorf("close cluster: %v", err)
		}
	})
	return c
}

// OpenCluster starts a cluster in subdirectories of dir. If the replication factor is 3, it waits
// until every node has a replica of every partition. The edit functions are applied to each node's
// configuration. tb is used only to allocate ports, so the cluster may outlive the test.
func OpenCluster(tb testing.TB, dir string, edit ...func(*server.Config)) (*Cluster, error) {
	tb.Helper()
	var gossip, peers [3]string
	for i := range gossip {
		gossip[i], peers[i] = nodetest.FreeAddr(tb), nodetest.FreeAddr(tb)
	}
	c := &Cluster{}
	var errs [3]error
	var replication [3]int
	var starting sync.WaitGroup
	for i := range c.Servers {
		starting.Go(func() {
			c.Servers[i], errs[i] = OpenWith(filepath.Join(dir, fmt.Sprint(i)), Options{Empty: true, Config: func(c *server.Config) {
				cfg := &c.Node
				cfg.Name = fmt.Sprintf("n%d", i+1)
				cfg.Secret = []byte("a secret that only the tests know")
				cfg.Expect = 3
				cfg.ClusterAddr = peers[i]
				cfg.GossipAddr = gossip[i]
				cfg.Join = gossip[:]
				// Use a short timeout for flushing request counters. The last node to stop has no
				// quorum, so its final flush always waits for the full timeout.
				c.CountTimeout = 500 * time.Millisecond
				for _, change := range edit {
					change(c)
				}
				replication[i] = cfg.Replication
			}})
		})
	}
	starting.Wait()
	err := errors.Join(errs[:]...)
	if err == nil {
		err = c.waitReady(replication[0] == len(c.Servers))
	}
	if err != nil {
		err = errors.Join(err, c.Close())
	}
	return c, err
}

// waitReady waits until every node is healthy. If fullyReplicated is true, it also waits until
// every node has a replica of every partition.
func (c *Cluster) waitReady(fullyReplicated bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), startStopTimeout)
	defer cancel()
	defer Stalls.Watch("the start of a cluster", startStopTimeout/2)()
	for _, s := range c.Servers {
		for p := entity.System; p <= 2; {
			view, err := s.Node.LocalView(p)
			if err == nil {
				err = view.Close()
			} else if !fullyReplicated && fault.Is(err, fault.NoReplica) {
				err = nil
			}
			if err == nil {
				err = s.Node.Healthy(ctx)
			}
			if err == nil {
				p++
				continue
			}
			if ctx.Err() != nil {
				return fmt.Errorf("wait for partition %d: %w", p, errors.Join(err, ctx.Err()))
			}
			time.Sleep(5 * time.Millisecond)
		}
	}
	return nil
}

// NewOrganization creates an organization with an owner and a sandbox, as [Start] does. The
// returned Server distributes its requests across the nodes in round-robin order.
func (c *Cluster) NewOrganization() (*Server, error) {
	name := fmt.Sprintf("org%d", c.orgs.Add(1))
	first := c.Servers[0]
	s := &Server{Server: first.Server, URL: first.URL, App: "/" + name + "/sandbox", Emails: first.Emails, Cluster: c, description: first.description}
	transport := &roundRobinTransport{next: first.client.Transport}
	for _, server := range c.Servers {
		at, err := url.Parse(server.URL)
		if err != nil {
			return nil, err
		}
		transport.hosts = append(transport.hosts, at.Host)
	}
	client := *first.client
	client.Transport = transport
	s.client = &client
	return s, s.createOrganization(name, "dana-"+name)
}

// roundRobinTransport sends each request to the next host in the list. It preserves the original
// Host header.
type roundRobinTransport struct {
	hosts   []string
	counter atomic.Uint64
	next    http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (r *roundRobinTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	sent := req.Clone(req.Context())
	if sent.Host == "" {
		sent.Host = req.URL.Host
	}
	sent.URL.Host = r.hosts[r.counter.Add(1)%uint64(len(r.hosts))]
	return r.next.RoundTrip(sent)
}

// Close stops all servers in the cluster.
func (c *Cluster) Close() error {
	var errs [3]error
	var closing sync.WaitGroup
	for i, s := range c.Servers {
		if s != nil {
			closing.Go(func() { errs[i] = s.Close() })
		}
	}
	closing.Wait()
	return errors.Join(errs[:]...)
}
