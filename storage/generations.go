package storage

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxRuns             = 256      // number of runs that a data directory remembers
	maxGenerationsBytes = 16 << 20 // maximum size of the generations file
)

// Generation identifies a point in the history of a data directory. The zero value precedes every
// history.
type Generation struct {
	Count uint64 `json:"count"`
	// Run is chosen randomly whenever the directory is opened. It distinguishes the generations of a
	// copy from those of the original, which have the same counts.
	Run uint64 `json:"run"`
}

// generationsFile is the content of the generations file. Its two flags are cluster IDs. Only
// release 0.3 sets RolledBack; later releases call [Store.Reject] instead.
type generationsFile struct {
	Runs         []Generation                 `json:"runs"`      // last generation of each run, oldest first
	Forgotten    uint64                       `json:"forgotten"` // highest count of the runs that were discarded
	Peers        map[entity.NodeID]Generation `json:"peers"`
	RolledBack   entity.ID                    `json:"rolledBack"`
	Bootstrapped entity.ID                    `json:"bootstrapped"`
}

// Generations holds the history of a data directory and the latest known generation of each other
// node. Nodes compare them to detect that a directory was replaced with an old copy. Generations is
// safe for concurrent use.
type Generations struct {
	store *Store
	run   uint64

	saving sync.Mutex // held while the file is written, and acquired before mu
	mu     struct {
		sync.Mutex
		generationsFile
		durable    Generation
		rolledBack bool // set by Check
	}
}

// Generations returns the store's generations.
func (s *Store) Generations() *Generations { return &s.generations }

func appendChecksumLine(line []byte) []byte {
	return fmt.Appendf(slices.Clip(line), "\nsha256 %x\n", sha256.Sum256(line))
}

func (g *Generations) load(s *Store) error {
	g.store = s
	g.run = rand.Uint64()
	g.mu.Peers = map[entity.NodeID]Generation{}
	b, err := readFile(s.fs, s.path(generationsName), maxGenerationsBytes)
	if isNotExist(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("read generations file: %w", err)
	}
	line, _, _ := bytes.Cut(b, []byte("\n"))
	if !bytes.Equal(appendChecksumLine(line), b) || json.Unmarshal(line, &g.mu.generationsFile) != nil {
		return fault.New(fault.Corrupt, "generations file: malformed contents or checksum mismatch; "+
			"if this node has the last copy of some data, delete %s", s.path(generationsName))
	}
	return nil
}

// Advance starts a new generation, and makes it and all other changes durable. It may be called
// again after an error.
func (g *Generations) Advance() error {
	g.saving.Lock()
	defer g.saving.Unlock()
	g.mu.Lock()
	f := &g.mu.generationsFile
	next := Generation{Count: 1, Run: g.run}
	if last := len(f.Runs) - 1; last >= 0 {
		next.Count += f.Runs[last].Count
		if f.Runs[last].Run == g.run {
			f.Runs = f.Runs[:last]
		}
	}
	f.Runs = append(f.Runs, next)
	if len(f.Runs) > maxRuns {
		f.Forgotten = f.Runs[0].Count
		f.Runs = f.Runs[1:]
	}
	line, err := json.Marshal(f)
	g.mu.Unlock()
	if err == nil {
		err = g.store.probe.writeFile(g.store.fs, g.store.path(generationsName), appendChecksumLine(line))
	}
	if err != nil {
		return fmt.Errorf("write generations file: %w", err)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.durable = next
	return nil
}

// Current returns the generation to announce to other nodes. No crash can lose it, because it is
// the result of the last successful call of [Generations.Advance], or zero before the first one.
// It is also zero if the directory was rolled back.
func (g *Generations) Current() Generation {
	if g.IsRolledBack() {
		return Generation{}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.durable
}

// Peer returns the latest known generation of another node.
func (g *Generations) Peer(id entity.NodeID) Generation {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.Peers[id]
}

// Observe records a generation that another node has announced, and reports whether it is the first
// known one of its run.
func (g *Generations) Observe(id entity.NodeID, announced Generation) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	known := g.mu.Peers[id]
	if announced.Count <= known.Count {
		return false
	}
	g.mu.Peers[id] = announced
	return announced.Run != known.Run
}

// Check marks the directory as rolled back if its history lacks a generation that another node has
// observed.
func (g *Generations) Check(observed Generation) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if observed.Count > g.mu.Forgotten && !slices.ContainsFunc(g.mu.Runs, func(last Generation) bool {
		return last.Run == observed.Run && last.Count >= observed.Count
	}) {
		g.mu.rolledBack = true
	}
}

// IsRolledBack reports whether [Generations.Check] has marked the directory.
func (g *Generations) IsRolledBack() bool {
	g.mu.Lock()
	marked := g.mu.rolledBack
	g.mu.Unlock()
	return marked || g.isCurrentCluster(&g.mu.RolledBack)
}

// SetBootstrapped durably records that the node creates the given cluster by itself and empty.
func (g *Generations) SetBootstrapped(cluster entity.ID) error {
	g.mu.Lock()
	g.mu.Bootstrapped = cluster
	g.mu.Unlock()
	return g.Advance()
}

// IsBootstrapped reports whether [Generations.SetBootstrapped] was called for the current cluster.
func (g *Generations) IsBootstrapped() bool { return g.isCurrentCluster(&g.mu.Bootstrapped) }

func (g *Generations) isCurrentCluster(field *entity.ID) bool {
	cluster := g.store.Identity().Cluster
	g.mu.Lock()
	defer g.mu.Unlock()
	return *field == cluster && !cluster.IsZero()
}
