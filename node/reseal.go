package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/seal"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/storage/entity"
)

// ResealStatus reports whether stored values may still need a key other than the first.
type ResealStatus struct {
	Resealed bool
	Pending  string // explains why Resealed is false
	Error    string // describes a value that cannot be re-encrypted, if there is one
	epoch    string // see [keyEpoch]
}

// keyState holds a node's latest observations. Each field is nil until the first observation.
type keyState struct {
	report atomic.Pointer[KeyReport]
	status atomic.Pointer[ResealStatus]
	// missing holds the sorted IDs of the keys that the local replicas need but the node lacks.
	missing atomic.Pointer[[]string]

	resealer tasks.Resealer // set by [Node.ResealTask]
}

const (
	// keyScanWait is the time for which a starting node waits for the scan of its stored secrets.
	keyScanWait = 10 * time.Second
	// keyScanInterval is the delay between scans of the replicas that have not passed the check.
	keyScanInterval = 30 * time.Second
)

// VerifyKeys checks that the node has the keys of all secrets in its replicas. If a key is missing,
// the node logs its ID, and [Node.Serving] fails until no stored value needs that key. The node
// still handles requests, so that an operator can replace the values of a lost key.
//
// A replica passes the check with the first scan that finds it up to date and no key missing. It is
// not scanned again, because one node that encrypts with a wrong key would make all other nodes
// unready. A slow scan, and those of replicas that arrive later, continue in the background.
// VerifyKeys must be called at most once, after [Node.ResealTask] and before [Node.Close].
func (n *Node) VerifyKeys(ctx context.Context) {
	scanned := make(chan struct{})
	n.work.Go(func() {
		passed := n.scanKeys(n.workCtx, nil)
		close(scanned)
		for {
			select {
			case <-time.After(n.cfg.interval(keyScanInterval)):
				passed = n.scanKeys(n.workCtx, passed)
			case <-n.workCtx.Done():
				return
			}
		}
	})
	select {
	case <-scanned:
	case <-time.After(keyScanWait):
	case <-ctx.Done():
	}
}

// scanKeys updates n.keys.missing from the running replicas that are not in skipped, and returns
// all that have passed. The system partition is first, because it has a secret of every
// application.
func (n *Node) scanKeys(ctx context.Context, skipped []*replica.Replica) (passed []*replica.Replica) {
	missing := map[string]error{}
	var failure error
	for _, r := range n.replicas.AllRunning() {
		if slices.Contains(skipped, r) {
			passed = append(passed, r)
			continue
		}
		isCurrent := r.Ready()
		found := map[string]error{}
		view, err := n.LocalView(r.Partition())
		if err == nil {
			err = errors.Join(n.keys.resealer.FindMissingKeys(ctx, view, found), view.Close())
		}
		if isCurrent && err == nil && len(found) == 0 {
			passed = append(passed, r)
		}
		maps.Copy(missing, found)
		failure = cmp.Or(failure, err)
		known := n.missingKeys()
		for id, cause := range missing {
			if !slices.Contains(known, id) {
				n.log.Error("stored secrets need a missing encryption key; this node is not ready", "key", id, "error", cause,
					"runbook", "docs/operations/runbooks/key-rotation-is-incomplete.md")
				known = append(slices.Clone(known), id)
				slices.Sort(known)
			}
		}
		n.keys.missing.Store(&known)
	}
	if failure != nil {
		if ctx.Err() == nil {
			n.log.Warn("failed to check the keys of stored secrets; retrying", "error", failure)
		}
		return passed
	}
	n.keys.missing.Store(new(slices.Sorted(maps.Keys(missing))))
	return passed
}

func (n *Node) missingKeys() []string {
	if ids := n.keys.missing.Load(); ids != nil {
		return *ids
	}
	return nil
}

// checkKeys returns a NoQuorum error while [Node.VerifyKeys] finds that a key is missing.
func (n *Node) checkKeys() error {
	if ids := n.missingKeys(); len(ids) > 0 {
		return fault.New(fault.NoQuorum, "%v", &seal.MissingKeyError{KeyID: strings.Join(ids, ", ")})
	}
	return nil
}

// ResealTask returns the task kind that re-encrypts stored secrets, and starts to report keyID as
// this node's first key. It must be called at most once.
func (n *Node) ResealTask(keyID string, r tasks.Resealer) tasks.Kind {
	report := KeyReport{KeyID: keyID, Process: rand.Text()}
	if ring, err := seal.NewRing(n.cfg.Secret); err == nil {
		report.SecretID = ring.KeyID()
	}
	n.keys.report.Store(&report)
	n.keys.resealer = r
	return tasks.Reseal(r, func() string { return n.LastResealStatus().epoch })
}

// LastResealStatus returns the status at the last periodic collection of the members' reports.
func (n *Node) LastResealStatus() ResealStatus {
	if s := n.keys.status.Load(); s != nil {
		return *s
	}
	return ResealStatus{}
}

// refreshKeyReport reads the results of the local replicas. It omits a replica that it cannot read.
func (n *Node) refreshKeyReport() {
	previous := n.keys.report.Load()
	if previous == nil {
		return
	}
	report := *previous
	report.Results = map[entity.Partition]tasks.ResealResult{}
	for _, r := range n.replicas.AllRunning() {
		view, err := n.LocalView(r.Partition())
		if err != nil {
			continue
		}
		if result, err := tasks.ReadResealResult(view); errors.Join(err, view.Close()) == nil {
			report.Results[r.Partition()] = result
		}
	}
	n.keys.report.Store(&report)
}

// keyEpoch returns a hash that stays the same only while every member encrypts with the same key.
// If the members may use different keys or cluster secrets, it returns the reason instead.
//
// The hash covers the members' processes instead of the key, because a node can use another key
// between two observations. It covers removed members for the same reason.
func keyEpoch(members []entity.Member, reports []Report) (epoch, reason string) {
	hash := sha256.New()
	var previous *Report
	for _, m := range members {
		fmt.Fprintln(hash, m.ID)
		if m.State == entity.Removed {
			continue
		}
		i := slices.IndexFunc(reports, func(r Report) bool { return r.Node == m.ID })
		if i < 0 || reports[i].Keys == nil {
			return "", fmt.Sprintf("node %s has not reported its key", m.ID)
		}
		if previous != nil && previous.Keys.KeyID != reports[i].Keys.KeyID {
			return "", "the nodes encrypt with different keys"
		}
		if previous != nil && previous.Keys.SecretID != reports[i].Keys.SecretID {
			return "", fmt.Sprintf("nodes %s and %s use different cluster secrets", previous.Node, m.ID)
		}
		previous = &reports[i]
		fmt.Fprintln(hash, reports[i].Keys.Process)
	}
	if previous == nil {
		return "", "the cluster has no members yet"
	}
	return fmt.Sprintf("%x", hash.Sum(nil)[:12]), ""
}

// resealStatus reports whether every partition has completed a pass in the current key epoch.
func (n *Node) resealStatus(members []entity.Member, reports []Report) (s ResealStatus) {
	s.epoch, s.Pending = keyEpoch(members, reports)
	if s.epoch == "" {
		return s
	}
	complete := map[entity.Partition]bool{}
	for i := range reports {
		if reports[i].Keys == nil {
			continue
		}
		for p, result := range reports[i].Keys.Results {
			if result.Epoch != s.epoch {
				continue
			}
			s.Error = max(s.Error, result.Error)
			if result.Complete {
				complete[p] = true
			}
		}
	}
	if total := int(n.Cluster().Partitions) + 1; len(complete) < total {
		s.Pending = fmt.Sprintf("%d of %d partitions have completed their check since a node last started", len(complete), total)
		return s
	}
	return ResealStatus{Resealed: true, epoch: s.epoch}
}
