package query

import (
	"errors"
	"sync"
	"sync/atomic"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// These constants limit [costlyProbes].
const (
	minCostlyEffort = 32 // see [rule.Source.Effort]
	maxCostlyProbes = 2048
)

// costlyProbes holds the results of the probes of rules that needed much work, including those that
// reached their limit. A request with expansions checks many entities and runs many queries on one
// view, and would otherwise repeat such a probe for each. It is safe for concurrent use.
type costlyProbes struct {
	reachedLimit atomic.Bool // see [ReachedLimit]

	mu struct {
		sync.Mutex
		results map[costlyKey]probeResult
	}
}

// costlyKey holds all inputs of a probe that its view does not determine.
type costlyKey struct {
	app        entity.AppID
	subquery   rule.Identity
	value      entity.ID
	user       entity.ID
	registered bool // see [Viewer.Anonymous]
	now        int64
}

type probeResult struct {
	found   bool
	err     error // nil or [rule.ErrProbeLimit]
	limited bool  // whether this probe or a nested one may have reached its limit
}

// costlyMemoKey is the key of the [costlyProbes] in [storage.View.Memo].
type costlyMemoKey struct{}

// costlyProbesOf returns the results that all readers of a view share. They are valid only for a
// caller whose groups and properties were read from that view.
func costlyProbesOf(v *storage.View) *costlyProbes {
	return v.Memo(costlyMemoKey{}, new(costlyProbes)).(*costlyProbes)
}

// ReachedLimit reports whether a rule's subquery has reached its limit in a query or a lookup on v.
// The rule may then have hidden an entity that returns when the inner collection shrinks.
func ReachedLimit(v *storage.View) bool { return costlyProbesOf(v).reachedLimit.Load() }

func (c *costlyProbes) get(key costlyKey) (probeResult, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	result, ok := c.mu.results[key]
	return result, ok
}

// put stores a result. If the map is full, it evicts an arbitrary entry.
func (c *costlyProbes) put(key costlyKey, result probeResult) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.results == nil {
		c.mu.results = map[costlyKey]probeResult{}
	}
	if len(c.mu.results) >= maxCostlyProbes {
		for evicted := range c.mu.results {
			delete(c.mu.results, evicted)
			break
		}
	}
	c.mu.results[key] = result
}

// ruleProbe returns a cached implementation of [rule.Caller.Probe] for the results of
// [rule.Decode].
func (c *probeCache) ruleProbe(source *rule.Source) func(*rule.Caller, *rule.Subquery, entity.ID) (bool, error) {
	if c.costly == nil {
		c.costly = new(costlyProbes)
	}
	if c.reachedLimit == nil {
		c.reachedLimit = new(bool)
	}
	return func(caller *rule.Caller, n *rule.Subquery, value entity.ID) (bool, error) {
		if found, ok := c.results[probeKey{n.Subquery, value}]; ok {
			return found, nil
		}
		key := costlyKey{app: source.App, subquery: n.Identity, value: value, user: caller.User, registered: caller.Registered, now: caller.Now}
		if result, ok := c.costly.get(key); ok {
			*c.reachedLimit = *c.reachedLimit || result.limited
			return result.found, result.err
		}
		effortBefore := source.Effort
		found, err := limitedProbe(source, caller, n, value)
		if errors.Is(err, rule.ErrProbeLimit) || errors.Is(err, work.ErrExceeded) {
			c.costly.reachedLimit.Store(true)
		}
		if errors.Is(err, rule.ErrProbeLimit) {
			*c.reachedLimit = true
			c.costly.put(key, probeResult{err: err, limited: true})
		}
		if err != nil {
			return false, err
		}
		if source.Effort-effortBefore >= minCostlyEffort {
			c.costly.put(key, probeResult{found: found, limited: *c.reachedLimit})
		}
		c.put(n.Subquery, value, found)
		return found, nil
	}
}

// limitedProbe is like [rule.Source.Probe], but returns [rule.ErrProbeLimit] if the probe has
// exhausted the source's meter by using most of [maxProbeWork] itself. Otherwise, the entity's
// other values have used that work, and another entity must be able to probe this value again.
func limitedProbe(source *rule.Source, caller *rule.Caller, n *rule.Subquery, value entity.ID) (bool, error) {
	if source.Meter == nil {
		return source.Probe(caller, n, value)
	}
	before := source.Meter.Used()
	found, err := source.Probe(caller, n, value)
	if errors.Is(err, work.ErrExceeded) && source.Meter.Used()-before > maxProbeWork/2 {
		return false, rule.ErrProbeLimit
	}
	return found, err
}
