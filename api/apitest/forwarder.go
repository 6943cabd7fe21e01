package apitest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/node/nodetest"
)

// Forwarding reports whether tests send their requests through a second node that has no replica of
// any application. This mode is enabled by "make forwarded". In this mode, [Server.Server] is the
// node that stores the data.
func Forwarding() bool { return os.Getenv("APITEST_FORWARDING") != "" }

// startWithForwarder starts a two-node cluster whose only application partition stays on the first
// node.
func (s *Server) startWithForwarder(ctx context.Context, cfg server.Config) error {
	var addrs [4]string
	for i := range addrs {
		var err error
		if addrs[i], err = nodetest.FindFreeAddr(ctx); err != nil {
			return err
		}
	}
	cfg.Node.Secret = []byte("a secret that only the tests know")
	cfg.Node.Replication = 1
	cfg.Node.Partitions = 1
	front := cfg
	cfg.Node.Name = "data"
	cfg.Node.ClusterAddr = addrs[0]
	cfg.Node.GossipAddr = addrs[1]
	front.API.DialTimeout = startStopTimeout // A busy machine delays handshakes.
	front.Node.Name = "forwarder"
	front.Node.ClusterAddr = addrs[2]
	front.Node.GossipAddr = addrs[3]
	front.Node.Join = []string{addrs[1]}
	front.Node.Storage.Dir = filepath.Clean(cfg.Node.Storage.Dir) + "-forwarder"
	front.Uploads.Dir = filepath.Join(front.Node.Storage.Dir, filepath.Base(cfg.Uploads.Dir))
	cfg.Addr = "127.0.0.1:0"

	var dataErr, frontErr error
	startFront := func() { s.forwarder, frontErr = server.Start(ctx, front) }
	var starting sync.WaitGroup
	_, statErr := os.Stat(front.Node.Storage.Dir)
	// If the forwarding node's data directory exists, the cluster is restarting. Start both nodes
	// concurrently in that case, because the node that stores the data may need the forwarding
	// node's vote to form a quorum.
	if statErr == nil {
		starting.Go(startFront)
	}
	s.Server, dataErr = server.Start(ctx, cfg)
	if dataErr == nil && statErr != nil {
		startFront()
	}
	starting.Wait()
	err := errors.Join(dataErr, frontErr)
	for err == nil && s.forwarder.Node.Healthy(ctx) != nil {
		time.Sleep(5 * time.Millisecond)
		err = ctx.Err()
	}
	if err == nil {
		return nil
	}
	for _, started := range []*server.Server{s.forwarder, s.Server} {
		if started != nil {
			err = errors.Join(err, started.Close(ctx))
		}
	}
	s.Server = nil
	return fmt.Errorf("start node and forwarding node: %w", err)
}
