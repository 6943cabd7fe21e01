package apitest

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage"
)

// SimulatedCluster is a cluster within [Simulate] whose nodes can be restarted.
type SimulatedCluster struct {
	Nodes []*World // initially without organizations

	network *simtest.Network
	disks   []storage.Config
}

// StartSimulatedCluster starts the nodes n1, n2 and so on, and stops them when the test ends. The
// edit function must set the cluster secret.
func StartSimulatedCluster(t *testing.T, size int, edit func(*server.Config)) *SimulatedCluster {
	t.Helper()
	var disks []storage.Config
	for range size {
		cfg := config(t.TempDir(), nil)
		useMemory(&cfg)
		disks = append(disks, cfg.Node.Storage)
	}
	c := newSimulatedCluster(t, disks)
	c.StartFirst(size, edit)
	return c
}

// NewSimulatedCluster returns a cluster of existing data directories, whose nodes are not started.
func NewSimulatedCluster(t *testing.T, dirs ...string) *SimulatedCluster {
	var disks []storage.Config
	for _, dir := range dirs {
		disks = append(disks, config(dir, nil).Node.Storage)
	}
	return newSimulatedCluster(t, disks)
}

func newSimulatedCluster(t *testing.T, disks []storage.Config) *SimulatedCluster {
	c := &SimulatedCluster{network: simtest.NewNetwork(time.Millisecond), disks: disks}
	for range disks {
		c.Nodes = append(c.Nodes, &World{T: t, Server: &Server{}, Log: new(LogBuffer)})
	}
	Cleanup(t, func() { c.forFirst(len(disks), func(i int) error { return c.Nodes[i].Close() }) })
	return c
}

// StartFirst calls [SimulatedCluster.Start] for the first count nodes at the same time.
func (c *SimulatedCluster) StartFirst(count int, edit func(*server.Config)) {
	c.forFirst(count, func(i int) error { return c.Start(i, edit) })
}

func (c *SimulatedCluster) forFirst(count int, f func(i int) error) {
	errs := make([]error, count)
	var wg sync.WaitGroup
	for i := range count {
		wg.Go(func() { errs[i] = f(i) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		c.Nodes[0].T.Fatal(err)
	}
}

// Start starts a node that has been closed, and waits until it serves requests.
func (c *SimulatedCluster) Start(i int, edit func(*server.Config)) (err error) {
	w, ip := c.Nodes[i], fmt.Sprint("10.0.0.", i+1)
	w.Server, err = OpenWith(c.disks[i].Dir, Options{Simulated: true, Empty: true, Log: w.Log, Config: func(cfg *server.Config) {
		cfg.Addr = ip + ":8080"
		cfg.CountTimeout = time.Second
		n := &cfg.Node
		n.Name = fmt.Sprint("n", i+1)
		n.Expect = len(c.Nodes)
		n.Storage = c.disks[i]
		n.Sockets = c.network.Host(ip)
		n.ClusterAddr = ip + ":8081"
		n.GossipAddr = ip + ":8082"
		n.Join = []string{"10.0.0.1:8082", "10.0.0.2:8082"}
		edit(cfg)
	}})
	return err
}
