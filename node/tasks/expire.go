package tasks

import (
	"bytes"
	"context"
	"errors"
	"math"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Parameters of the scan for expired tokens.
const (
	tokenSweepInterval = time.Hour
	tokenExpiryMargin  = time.Hour // time for which an expired token is retained, to allow for clock skew
	sweepScanLimit     = 20_000    // maximum number of keys scanned per step
	tokensPerStep      = 256       // maximum number of tokens deleted per step
	// A token that is valid for longer than longLivedToken is also deleted if its user no longer
	// exists. Otherwise, the tokens of expired anonymous users would accumulate for years.
	longLivedToken = 365 * 24 * time.Hour
)

// ExpireTokens returns the task kind that deletes expired tokens and named records. It runs once
// per hour in every partition.
func ExpireTokens() Kind {
	return Kind{Name: entity.TaskExpireTokens, Run: expireTokens, EveryPartition: true, Delay: 5 * time.Minute}
}

// expireTokens resumes the scan for expired tokens and deletes the tokens that it finds. The task
// body is the key at which to resume, without the partition prefix. It is empty at the start of a
// sweep.
func expireTokens(ctx context.Context, job *Job) (Step, error) {
	s := tokenSweep{before: job.Now.Add(-tokenExpiryMargin).UnixMilli(), maxKeys: sweepScanLimit, maxTokens: tokensPerStep}
	step, err := job.sweepStep(tokenSweepInterval, func(v *storage.View, from []byte) ([]byte, error) {
		err := s.run(ctx, v, from)
		return s.next, err
	})
	if err != nil {
		return step, err
	}
	for app, names := range s.records {
		err := job.Propose(ctx, app, command.ExpireRecords{Before: s.before, Names: names})
		if err != nil && !fault.Is(err, fault.NotFound) { // The application may have been purged.
			return Step{}, err
		}
	}
	for app, tokens := range s.orphans {
		err := job.Propose(ctx, app, command.ExpireTokens{Before: math.MaxInt64, Tokens: tokens})
		if err != nil && !fault.Is(err, fault.NotFound) {
			return Step{}, err
		}
	}
	if len(s.found) > 0 {
		step.Effect = command.ExpireTokens{Before: s.before, Tokens: s.found}
		step.Done += uint64(len(s.found))
	}
	return step, err
}

// sweepStep runs one step of a task that repeatedly scans its whole partition. It calls scan with
// the position saved by the previous step, and saves the position that scan returns. An empty
// result means that the scan is complete, in which case the next scan starts after the given
// interval.
func (j *Job) sweepStep(interval time.Duration, scan func(v *storage.View, from []byte) (next []byte, err error)) (Step, error) {
	view, err := j.View()
	if err != nil {
		return Step{}, err
	}
	step := j.Keep()
	step.Body, err = scan(view, step.Body)
	if err = errors.Join(err, view.Close()); err != nil {
		return Step{}, err
	}
	if len(step.Body) == 0 {
		step.NotBefore = j.Now.Add(interval)
	}
	return step, nil
}

// tokenSweep holds the parameters and results of one step of the scan for expired tokens.
type tokenSweep struct {
	before    int64 // expiry cutoff, in Unix milliseconds
	maxKeys   int   // maximum number of keys to scan
	maxTokens int   // maximum number of tokens to collect
	found     []command.TokenRef
	orphans   map[entity.AppID][]command.TokenRef // long-lived tokens of deleted users
	records   map[entity.AppID][]string           // names of expired named records
	next      []byte                              // key at which to resume, without the partition prefix; nil if the sweep is complete
}

func (s *tokenSweep) run(ctx context.Context, v *storage.View, from []byte) (err error) {
	s.records = map[entity.AppID][]string{}
	s.orphans = map[entity.AppID][]command.TokenRef{}
	records, orphans := 0, 0
	s.next, err = visitKeys(ctx, v, from, s.maxKeys, tables.Tokens.Schema, func(app entity.AppID, k, value []byte) (bool, error) {
		if tables.Find(k) == tables.Records.Schema {
			name, r, err := tables.Decode(tables.Records.In(app), k, value)
			if r.Expired(s.before) {
				s.records[app] = append(s.records[app], name)
				records++
			}
			return records < command.MaxRecordChanges, err
		}
		hash, t, err := tables.Decode(tables.Tokens.In(app), k, value)
		if err != nil {
			return false, err
		}
		if t.Expires != 0 && t.Expires < s.before {
			s.found = append(s.found, command.TokenRef{App: app, Hash: hash})
		} else if t.Kind == entity.PrincipalAppUser && t.Expires > s.before+longLivedToken.Milliseconds() {
			if _, exists, err := storage.LocateID(v, app, t.Principal); err != nil {
				return false, err
			} else if !exists {
				s.orphans[app] = append(s.orphans[app], command.TokenRef{App: app, Hash: hash})
				orphans++
			}
		}
		return len(s.found)+orphans < s.maxTokens, nil
	}, tables.Records.Schema)
	return err
}

// visitKeys scans a table in each active application and calls visit for each key. The scan
// starts at the given key, and stops when visit returns false or limit keys have been scanned.
// visitKeys returns the key at which to resume, without the partition prefix, or nil if no keys
// remain. The optional last arguments are further tables to scan, in ascending order.
func visitKeys(
	ctx context.Context, v *storage.View, from []byte, limit int,
	table *tables.Schema, visit func(app entity.AppID, key, value []byte) (bool, error), more ...*tables.Schema,
) (next []byte, err error) {
	resident, err := readResidences(v)
	if err != nil {
		return nil, err
	}
	p := v.Partition()
	first, _ := keys.AppRange(p, entity.NoApp+1)
	if len(from) > 0 {
		first = append(first[:4], from...)
	}
	it, err := v.Scan(first, nil)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	proceed := true
	scanned := 0
	for ok := it.First(); ok; scanned++ {
		k := it.Key()
		if scanned == limit || !proceed {
			return bytes.Clone(k[4:]), ctx.Err()
		}
		app, _ := keys.AppOf(k)
		lower, upper := table.In(app).Range(p)
		for i := 0; i < len(more) && bytes.Compare(k, upper) >= 0; i++ {
			lower, upper = more[i].In(app).Range(p)
		}
		switch {
		case bytes.Compare(k, upper) >= 0 || !resident[app].IsActive():
			_, next := keys.AppRange(p, app)
			ok = it.SeekGE(next)
			continue
		case bytes.Compare(k, lower) < 0:
			ok = it.SeekGE(lower)
			continue
		}
		if proceed, err = visit(app, k, it.Value()); err != nil {
			return nil, err
		}
		ok = it.Next()
	}
	return nil, errors.Join(it.Err(), ctx.Err())
}
