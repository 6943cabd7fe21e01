package node

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/node/internal/gossip"
	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/seal"
)

// Config configures a node. Use [DefaultConfig] to obtain default values.
type Config struct {
	Name       string // node name, stored in the data directory; if empty, a random name is chosen at first start
	Version    string // program version, for display only
	Zone       string // availability zone of the node; replicas are spread across zones
	Partitions int    // number of application partitions (1 to 1024), fixed when the cluster is created
	Storage    storage.Config

	// Secret authenticates nodes to each other. If it is empty, the node runs standalone and does
	// not listen for other nodes.
	Secret           []byte
	TLS              *TLSFiles // if nil, connections between nodes are not encrypted
	ClusterAddr      string    // HOST:PORT on which to listen for other nodes
	ClusterAdvertise string    // HOST:PORT that other nodes use to reach this node; defaults to ClusterAddr
	GossipAddr       string    // HOST:PORT on which to listen for gossip, over both UDP and TCP
	GossipAdvertise  string    // gossip address advertised to other nodes; defaults to GossipAddr
	HTTPAddr         string    // address of the REST API, which other nodes display in the cluster status
	Join             []string  // gossip addresses of other nodes
	// Expect is the number of nodes that bootstrap a new cluster together. If it is 1 and Join is
	// set, the node joins an existing cluster instead.
	Expect int

	Replication  int           // number of replicas per partition until [Node.SetReplication] is called
	ReplaceAfter time.Duration // time that a node may be down before its replicas are moved to other nodes
	// MinWeightBytes is the total size of the application partitions below which their sizes do not
	// affect placement.
	MinWeightBytes uint64
	// NameWait is the maximum time that a joining node keeps retrying while its name is in use by
	// another node. Waiting helps if the other node has failed and the cluster has not detected the
	// failure yet.
	NameWait time.Duration

	WriteScheduler WriteScheduler // admission control for writes; if nil, all writes are admitted immediately
	QueueCommands  int            // maximum number of queued commands per partition; Propose rejects further commands
	QueueBytes     int            // maximum total size of a partition's queued and in-flight commands, in bytes
	EntryCommands  int            // maximum number of commands per log entry
	EntryBytes     int            // maximum size of a log entry, in bytes; a larger command gets its own entry
	ProposeTimeout time.Duration  // timeout for a proposal, including retries
	ReadTimeout    time.Duration  // maximum time that a read waits for the local replica to catch up
	DrainTimeout   time.Duration  // maximum time that Close waits for in-flight commands
	// MarkerInterval is the interval at which the node checks whether any partition needs a new
	// marker. A marker is a checkpoint that allows the Raft log to be truncated.
	MarkerInterval  time.Duration
	MarkerLogBytes  uint64        // log growth, in bytes, that triggers a new checkpoint
	MarkerMaxAge    time.Duration // maximum time between checkpoints of a partition that has new log entries
	TrailingEntries uint64        // number of log entries retained before the checkpoint when the log is truncated
	MinFreeBytes    uint64        // the reserve: free disk space, in bytes, below which the node rejects ordinary writes; see command.Tier
	SpaceInterval   time.Duration // interval at which free disk space is checked
	// StallLimit is the time after which a disk operation is considered hung, which halts the node.
	// A log entry that takes this long to apply is reported as slow but does not halt the node.
	StallLimit time.Duration

	// Sockets, if not nil, replaces the operating system's network. Tests use it to simulate one.
	Sockets Sockets
	// Speedup makes test clusters start and stop faster. The intervals for gossip and for polling
	// membership and placement changes are divided by this factor. A value above 1 also lets a new
	// Raft group hold its first election early. Failure detection timeouts are not affected.
	Speedup int
	// MaxProtocol, if not zero, is the highest protocol version to which this node upgrades the
	// cluster. Tests use it to simulate a rolling upgrade.
	MaxProtocol uint32

	Tasks tasks.Config // background task runner configuration; Tasks.Log is overwritten with Log
	// Archive configures the archiving of the Raft logs, which starts with [Node.RunTasks]. If it is
	// nil, logs are not archived.
	Archive *ArchiveConfig

	Log  *slog.Logger
	Halt func(error) // called when it is unsafe for the node to continue; in production it exits the process

	// Metrics is the registry for the node's metrics. It may be nil.
	Metrics prometheus.Registerer
}

// Sockets opens a node's cluster and gossip ports, and connects to those of other nodes.
type Sockets interface {
	peer.Sockets
	gossip.Sockets
}

// WriteScheduler decides the order in which writes are admitted. Implementations must be safe for
// concurrent use.
type WriteScheduler interface {
	// Enter blocks until a command for app may be proposed. The writes and size arguments are the
	// command's number of writes and its length in bytes. The caller must call the returned
	// function once the command has completed. If Enter returns an error, the command must not be
	// proposed.
	Enter(ctx context.Context, app entity.AppID, writes, size int) (leave func(), err error)
}

// DefaultConfig returns the default configuration for the data directory dir. The caller must set
// Log and Halt.
func DefaultConfig(dir string) Config {
	return Config{
		Partitions:     8,
		Storage:        storage.DefaultConfig(dir),
		QueueCommands:  8192,
		QueueBytes:     64 << 20,
		EntryCommands:  256,
		EntryBytes:     1 << 20,
		Expect:         1,
		Replication:    3,
		ReplaceAfter:   5 * time.Minute,
		MinWeightBytes: 1 << 30,
		NameWait:       30 * time.Second,
		// ProposeTimeout equals the timeout for API requests, so that a proposal can reuse the
		// deadline of the API request that it serves instead of starting its own timer.
		ProposeTimeout:  15 * time.Second,
		ReadTimeout:     5 * time.Second,
		DrainTimeout:    10 * time.Second,
		MarkerInterval:  5 * time.Second,
		MarkerLogBytes:  32 << 20,
		MarkerMaxAge:    5 * time.Minute,
		TrailingEntries: 64,
		MinFreeBytes:    512 << 20, // roughly the space needed to flush and compact the log and state databases
		SpaceInterval:   time.Second,
		StallLimit:      4 * time.Second,
		Tasks:           tasks.DefaultConfig(),
	}
}

// interval returns the polling interval d, shortened by [Config.Speedup].
func (c *Config) interval(d time.Duration) time.Duration { return d / time.Duration(max(c.Speedup, 1)) }

func (c *Config) validate() error {
	switch {
	case c.Partitions < 1 || c.Partitions > 1024:
		return fmt.Errorf("node: partition count must be between 1 and 1024 (got %d)", c.Partitions)
	case c.QueueCommands < 1:
		return fmt.Errorf("node: QueueCommands must be positive (got %d)", c.QueueCommands)
	case c.QueueBytes < 1:
		return fmt.Errorf("node: QueueBytes must be positive (got %d)", c.QueueBytes)
	case c.EntryCommands < 1:
		return fmt.Errorf("node: EntryCommands must be positive (got %d)", c.EntryCommands)
	case c.EntryBytes < 1:
		return fmt.Errorf("node: EntryBytes must be positive (got %d)", c.EntryBytes)
	case c.Expect < 1 || c.Expect > systemVoters:
		return fmt.Errorf("node: expected node count must be between 1 and %d (got %d)", systemVoters, c.Expect)
	case (c.Expect > 1 || len(c.Join) > 0) && len(c.Secret) == 0:
		return fmt.Errorf("node: a cluster secret is required to join other nodes")
	case len(c.Secret) > 0 && len(c.Secret) < seal.MinKey:
		return fmt.Errorf("node: cluster secret must be at least %d bytes long (got %d)", seal.MinKey, len(c.Secret))
	case c.Replication < 1 || c.Replication > systemVoters:
		return fmt.Errorf("node: replication factor must be between 1 and %d (got %d)", systemVoters, c.Replication)
	case c.ProposeTimeout <= 0:
		return fmt.Errorf("node: ProposeTimeout must be positive (got %v)", c.ProposeTimeout)
	case c.ReadTimeout <= 0:
		return fmt.Errorf("node: ReadTimeout must be positive (got %v)", c.ReadTimeout)
	case c.ReplaceAfter <= 0:
		return fmt.Errorf("node: ReplaceAfter must be positive (got %v)", c.ReplaceAfter)
	case c.NameWait <= 0:
		return fmt.Errorf("node: NameWait must be positive (got %v)", c.NameWait)
	case c.DrainTimeout <= 0:
		return fmt.Errorf("node: DrainTimeout must be positive (got %v)", c.DrainTimeout)
	case c.MarkerInterval <= 0:
		return fmt.Errorf("node: MarkerInterval must be positive (got %v)", c.MarkerInterval)
	case c.SpaceInterval <= 0:
		return fmt.Errorf("node: SpaceInterval must be positive (got %v)", c.SpaceInterval)
	case c.StallLimit <= 0:
		return fmt.Errorf("node: StallLimit must be positive (got %v)", c.StallLimit)
	case c.Archive != nil && c.Archive.Interval <= 0:
		return fmt.Errorf("node: archive interval must be positive (got %v)", c.Archive.Interval)
	case c.Log == nil:
		return fmt.Errorf("node: Config.Log must not be nil")
	case c.Halt == nil:
		return fmt.Errorf("node: Config.Halt must not be nil")
	}
	return nil
}

// TLSFiles holds the paths of the PEM files used for TLS between nodes.
type TLSFiles = peer.TLSFiles
