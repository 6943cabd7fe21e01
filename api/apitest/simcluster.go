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
	c := &SimulatedCluster{network: simtest.NewNetwork(time.Millisecond)}
	for range size {
		cfg := config(t.TempDir(), nil)
		useMemory(&cfg)
		c.disks, c.Nodes = append(c.disks, cfg.Node.Storage), append(c.Nodes, &World{T: t, Log: new(LogBuffer)})
	}
	each := func(f func(i int) error) {
		errs := make([]error, size)
		var wg sync.WaitGroup
		for i := range size {
			wg.Go(func() { errs[i] = f(i) })
		}
		wg.Wait()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	Cleanup(t, func() { each(func(i int) error { return c.Nodes[i].Close() }) })
	each(func(i int) error { return c.Start(i, edit) })
	return c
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
