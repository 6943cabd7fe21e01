package node

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/seal"
	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/node/internal/gossip"
	"github.com/trellisdb/trellis/node/internal/manager"
	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Config configures a node. Use [DefaultConfig] to obtain default values.
type Config struct {
	Name         string        `key:"node-id" help:"name of this node, which is saved in the data directory (default: random)"`
	Zone         string        `key:"zone" help:"availability zone of this node; the replicas of a partition are spread across zones"`
	Partitions   int           `key:"partitions" default:"8" range:"1,1024" help:"initial number of application partitions; to raise it in an existing cluster, use trellis cluster set partitions"`
	ReplaceAfter time.Duration `key:"replace-after" default:"5m" range:"10s," help:"time for which a node may be down before its replicas are rebuilt on other nodes"`
	VerifyEvery  time.Duration `key:"verify-every" default:"24h" range:"0s," help:"interval at which the replicas of each partition are compared and their files are checked; 0 disables it"`
	RemoveAfter  time.Duration `key:"remove-after" default:"72h" range:"0s," help:"time for which a node may be down before it is removed permanently, provided that other nodes have taken over its replicas and its vote; 0 disables the removal"`
	EntryRetries int           `key:"entry-retries" range:"0,1000" help:"counter for retries of a log entry that has repeatedly ended the process; each start with a higher value than the previous one attempts the entry once more"`
	// MinFreeBytes is the reserve; see command.Tier. Its default is roughly the space needed to flush
	// and compact the log and state databases.
	MinFreeBytes uint64 `key:"min-free-mb" unit:"MiB" default:"512" range:"64,1073741824" help:"disk space to keep in reserve, in MiB; with less free space, the node rejects writes other than sign-ins, revocations and deletes"`

	// If Secret is empty, the node runs standalone and does not listen for other nodes. The listen
	// addresses have no requires tag, because the container image always sets them.
	Secret           []byte `key:"cluster-secret,noflag" help:"the shared secret that authenticates nodes, at least 32 characters long"`
	SecondarySecret  []byte `key:"cluster-secret-secondary,noflag" help:"a second cluster secret that the node accepts but does not use to sign or encrypt; set it only while you rotate cluster-secret"`
	ClusterAddr      string `key:"cluster-addr" default:"127.0.0.1:8081" help:"listen address for connections from other nodes"`
	ClusterAdvertise string `key:"cluster-advertise" requires:"cluster-secret" help:"address at which other nodes reach --cluster-addr (default: --cluster-addr, with the advertised gossip host in place of a wildcard host)"`
	GossipAddr       string `key:"gossip-addr" default:"127.0.0.1:8082" help:"listen address of the gossip protocol, which nodes use to discover each other"`
	GossipAdvertise  string `key:"gossip-advertise" requires:"cluster-secret" help:"address at which other nodes reach --gossip-addr (default: --gossip-addr)"`

	CertFile string `key:"cluster-cert" requires:"cluster-secret" help:"PEM file with the TLS certificate for connections between nodes; requires --cluster-key and --cluster-ca"`
	KeyFile  string `key:"cluster-key" help:"PEM file with the private key for --cluster-cert"`
	CAFile   string `key:"cluster-ca" help:"PEM file with the certificate of the CA that signed the --cluster-cert of every node"`

	// If Expect is 1 and Join is set, the node joins an existing cluster.
	Expect int      `key:"bootstrap-expect" default:"1" range:"1,5" help:"number of nodes required to bootstrap a new cluster"`
	Join   []string `key:"join" help:"gossip addresses of other nodes in the cluster to join"`

	Version  string // program version, for display only
	HTTPAddr string // address of the REST API, which other nodes display in the cluster status
	Storage  storage.Config

	Replication int // number of replicas per partition until [Node.SetReplication] is called
	// MinWeightBytes is the total size of the application partitions below which their sizes do not
	// affect placement.
	MinWeightBytes uint64
	// NameWait is the maximum time that a joining node keeps retrying while its name is in use by
	// another node. Waiting helps if the other node has failed and the cluster has not detected the
	// failure yet.
	NameWait time.Duration

	ReadBudgets ReadBudgets // accounts for large values that views read; if nil, reads are free
	// RequestOf returns the request to which a context belongs. It may be nil, and may return nil.
	RequestOf func(context.Context) Request
	// SourceOf returns the [command.Command.Source] of the request to which a context belongs. It may
	// be nil.
	SourceOf func(context.Context) uint32
	// Memory is the pool to which the node charges the commands that other nodes forward. If it is
	// nil, the node creates one. A local caller of [Node.Propose] must account for its own command.
	Memory *fairshare.Pool

	EntryCommands  int           // maximum number of commands per log entry
	EntryBytes     int           // maximum size of a log entry, in bytes; a larger command gets its own entry
	LargeSlots     int           // maximum number of concurrent large applies
	ProposeTimeout time.Duration // timeout for a proposal, including retries
	ReadTimeout    time.Duration // maximum time that a read waits for the local replica to catch up
	DrainTimeout   time.Duration // maximum time that Close waits for in-flight commands
	// MarkerInterval is the interval at which the node checks whether any partition needs a new
	// marker. A marker is a checkpoint that allows the Raft log to be truncated.
	MarkerInterval  time.Duration
	MarkerLogBytes  uint64        // log growth, in bytes, that triggers a new checkpoint
	MarkerMaxAge    time.Duration // maximum time between checkpoints of a partition that has new log entries
	TrailingEntries uint64        // number of log entries retained before the checkpoint when the log is truncated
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
	// ClockOffset, if not nil, returns the error of the wall clock that the node compares with its
	// peers and with its monotonic clock. Tests use it to simulate a wrong clock.
	ClockOffset func() time.Duration
	// BeforeCommand, if not nil, is called before a replica applies a command. Tests use it to inject
	// a panic.
	BeforeCommand func(*command.Command)
	// BeforeLogWrite, if not nil, is called before a replica stores log entries, a term or a vote,
	// while no lock is held. Tests use it to simulate a slow disk.
	BeforeLogWrite func()
	// BeforeMoveStep, if not nil, is called before each step of a move. Tests use it to inject faults.
	BeforeMoveStep func(context.Context, entity.Move, MoveStep)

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

// defaultMemoryBytes is the size of the pool that replaces a nil [Config.Memory].
const defaultMemoryBytes = 256 << 20

// DefaultConfig returns the default configuration for the data directory dir. The caller must set
// Log and Halt.
func DefaultConfig(dir string) Config {
	return setting.WithDefaults(Config{
		Storage:        storage.DefaultConfig(dir),
		EntryCommands:  256,
		EntryBytes:     1 << 20,
		LargeSlots:     3,
		Replication:    3,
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
		SpaceInterval:   time.Second,
		StallLimit:      4 * time.Second,
		Tasks:           tasks.DefaultConfig(),
	})
}

// interval returns the polling interval d, shortened by [Config.Speedup].
func (c *Config) interval(d time.Duration) time.Duration { return d / time.Duration(max(c.Speedup, 1)) }

func (c *Config) validate() error {
	switch {
	case c.Partitions < 1 || c.Partitions > 1024:
		return fmt.Errorf("node: partition count must be between 1 and 1024 (got %d)", c.Partitions)
	case c.EntryCommands < 1:
		return fmt.Errorf("node: EntryCommands must be positive (got %d)", c.EntryCommands)
	case c.EntryBytes < 1:
		return fmt.Errorf("node: EntryBytes must be positive (got %d)", c.EntryBytes)
	case c.LargeSlots < 1:
		return fmt.Errorf("node: LargeSlots must be positive (got %d)", c.LargeSlots)
	case c.Expect < 1 || c.Expect > manager.SystemVoters:
		return fmt.Errorf("node: expected node count must be between 1 and %d (got %d)", manager.SystemVoters, c.Expect)
	case (c.Expect > 1 || len(c.Join) > 0) && len(c.Secret) == 0:
		return fmt.Errorf("node: a cluster secret is required to join other nodes")
	case len(c.Secret) > 0 && len(c.Secret) < seal.MinKey:
		return fmt.Errorf("node: cluster secret must be at least %d bytes long (got %d)", seal.MinKey, len(c.Secret))
	case len(c.SecondarySecret) > 0 && len(c.SecondarySecret) < seal.MinKey:
		return fmt.Errorf("node: secondary cluster secret must be at least %d bytes long (got %d)", seal.MinKey, len(c.SecondarySecret))
	case c.Replication < 1 || c.Replication > manager.SystemVoters:
		return fmt.Errorf("node: replication factor must be between 1 and %d (got %d)", manager.SystemVoters, c.Replication)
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

// tlsFiles returns the operator's certificates for connections between nodes, or nil if there are
// none.
func (c *Config) tlsFiles() *peer.TLSFiles {
	if c.CertFile == "" {
		return nil
	}
	return &peer.TLSFiles{Cert: c.CertFile, Key: c.KeyFile, CA: c.CAFile}
}
