package query

import (
	"bytes"
	"errors"
	"math"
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
	limited atomic.Uint64 // see [LimitedValuesOf]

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

// LimitedValues is a Bloom filter of the values for which a rule's subquery has reached its limit.
// It has the same meaning on every node. The zero value is empty.
type LimitedValues uint64

// limitedValue returns the filter that holds one value. It uses bytes that are random in a UUID.
func limitedValue(id entity.ID) LimitedValues { return 1<<(id[14]%64) | 1<<(id[15]%64) }

// LimitedValuesOf returns the values that have reached a limit in a query or a lookup on v. A rule
// may then have hidden an entity that returns when fewer inner entities have such a value.
func LimitedValuesOf(v *storage.View) LimitedValues {
	return LimitedValues(costlyProbesOf(v).limited.Load())
}

// MayBeIn reports whether an entity may have one of the values, in any property.
func (l LimitedValues) MayBeIn(e *entity.Entity) bool {
	has := func(id entity.ID) bool { return l&limitedValue(id) == limitedValue(id) }
	for text := range bytes.SplitSeq(e.JSON, []byte{'"'}) {
		const uuidLength = 36
		if len(text) != uuidLength {
			continue
		}
		id, isID := entity.ParseID(string(text))
		if isID && has(id) {
			return true
		}
	}
	return has(e.ID)
}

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
		if errors.Is(err, work.ErrExceeded) { // Any of the entity's other values may have used the work.
			c.costly.limited.Store(math.MaxUint64)
		}
		if errors.Is(err, rule.ErrProbeLimit) {
			c.costly.limited.Or(uint64(limitedValue(value)))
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
