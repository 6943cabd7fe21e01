package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/server"
)

const (
	// moveWindow is the approximate time from the request for a small move until its activation.
	moveWindow = 400 * time.Millisecond
	// maxSoakPartitions is the number of partitions at which the soak test stops adding more.
	maxSoakPartitions = 32
)

// move is an element of GET /system/cluster/moves.
type move struct {
	ID, From, To              int
	Application, State, Error string
}

func (m move) hasSwitched() bool { return m.State == "moved" || m.State == "done" }
func (m move) isRunning() bool   { return m.State == "copying" || m.State == "moved" }

func qualifiedName(app client.Target) string { return app.Org + "/" + app.App }

// startMove requests a move to a partition number or to "new", and returns its ID.
func (s *soaker) startMove(app client.Target, to any) (int, error) {
	var v struct{ Data move }
	err := s.OperatorCall(http.MethodPost, "/system/cluster/moves", map[string]any{"application": qualifiedName(app), "to": to}, &v)
	return v.Data.ID, err
}

// listMoves returns the moves with an ID greater than after, oldest first.
func (s *soaker) listMoves(ctx context.Context, after int) ([]move, error) {
	var v struct{ Data []move }
	err := client.Retry(ctx, s.Ready, func() error { return s.OperatorCall(http.MethodGet, "/system/cluster/moves", nil, &v) })
	slices.SortFunc(v.Data, func(a, b move) int { return a.ID - b.ID })
	return slices.DeleteFunc(v.Data, func(m move) bool { return m.ID <= after }), err
}

// routes returns the partition of every application, by its qualified name.
func (s *soaker) routes(ctx context.Context) (map[string]int, error) {
	var v struct {
		Data struct {
			Applications []struct {
				Name      string
				Partition int
			}
		}
	}
	err := client.Retry(ctx, s.Ready, func() error {
		return s.OperatorCall(http.MethodGet, "/system/applications?limit=1000", nil, &v)
	})
	routes := map[string]int{}
	for _, a := range v.Data.Applications {
		routes[a.Name] = a.Partition
	}
	return routes, err
}

// startMoves moves each application that has no running move with a probability of one in odds,
// and sometimes adds partitions. It returns at a random time during the moves, with a partition
// that one of them depends on, or with [cluster.AnyPartition] if it has started none.
func (s *soaker) startMoves(ctx context.Context, seed uint64, odds int) (int, error) {
	if s.moveEvery == 0 {
		return cluster.AnyPartition, nil
	}
	var view harness.ClusterView
	viewErr := client.Retry(ctx, s.Ready, func() (err error) { view, err = s.ClusterView(); return err })
	moves, listErr := s.listMoves(ctx, s.cleanedMoves)
	routes, err := s.routes(ctx)
	if err := errors.Join(viewErr, listErr, err); err != nil {
		return 0, err
	}
	rng := rand.New(rand.NewPCG(seed, 1))
	count := len(view.Partitions) - 1
	var involved []int
	for i, app := range slices.Backward(s.Apps) { // The first has the most workloads, so it is closest to the fault.
		from := routes[qualifiedName(app)]
		s.partitions[i] = from
		if rng.IntN(odds) > 0 || slices.ContainsFunc(moves, func(m move) bool { return m.Application == qualifiedName(app) && m.isRunning() }) {
			continue
		}
		to := (from+rng.IntN(max(1, count-1)))%count + 1
		var target any = to
		var err error
		switch {
		case count >= maxSoakPartitions:
		case s.requestedMoves%8 == 1:
			if err = s.OperatorCall(http.MethodPut, "/system/cluster/settings", map[string]int{"partitions": count + 1}, nil); err == nil {
				count++
			}
		case s.requestedMoves%8 == 0:
			target, to = "new", count+1
		}
		s.requestedMoves++
		if err == nil {
			_, err = s.startMove(app, target)
		}
		// A partition may be copying another application, or recovering from the previous fault.
		if status := client.StatusOf(err); status == http.StatusConflict || status == http.StatusServiceUnavailable {
			fmt.Fprintf(s.Out, "  skipped a move of %s: %v\n", app.App, err)
			continue
		} else if err != nil {
			return 0, err
		}
		involved = append(involved, from, from, to, 0)
		count = max(count, to)
	}
	if len(involved) == 0 {
		return cluster.AnyPartition, nil
	}
	if s.archive != nil {
		s.archive.moveTimes = append(s.archive.moveTimes, time.Now().Round(0))
	}
	return involved[rng.IntN(len(involved))], client.Sleep(ctx, time.Duration(rng.Int64N(int64(moveWindow))))
}

// finishMoves waits until all moves have ended. It then calls CheckStopped, and
// checks that each application has only one copy.
func (s *soaker) finishMoves(ctx context.Context) (pairs int, err error) {
	var moves []move
	if err := client.Retry(ctx, archiveTimeout, func() (err error) {
		if moves, err = s.listMoves(ctx, s.cleanedMoves); slices.ContainsFunc(moves, move.isRunning) {
			err = fmt.Errorf("moves have not finished: %+v", moves)
		}
		return errors.Join(err, client.Sleep(ctx, time.Second))
	}); err != nil {
		return 0, err
	}
	for _, m := range moves {
		fmt.Fprintf(s.Out, "  move of %s from partition %d to %d: %s %s\n", m.Application, m.From, m.To, m.State, m.Error)
		s.cleanedMoves = m.ID
		if m.hasSwitched() {
			s.doneMoves++
		}
	}
	routes, err := s.routes(ctx)
	// The copies are deleted after a move has ended, so the nodes may have been stopped too early.
	for end := time.Now().Add(s.convergeTimeout); err == nil; {
		if pairs, err = s.CheckStopped(ctx); err != nil {
			break
		}
		if err = checkCopies(routes, s.Checked); err == nil || time.Now().After(end) {
			break
		}
		err = errors.Join(s.Start(ctx), client.Sleep(ctx, 2*time.Second))
	}
	return pairs, err
}

// checkCopies returns an error if a replica of an application partition stores more applications
// than are routed to it. It may store fewer, because an unused application has no keys.
func checkCopies(routes map[string]int, replicas []server.Digest) error {
	routed := map[int]int{}
	for _, p := range routes {
		routed[p]++
	}
	for _, r := range replicas {
		if r.Partition > 0 && r.Applications > routed[r.Partition] {
			return fmt.Errorf("partition %d stores %d applications after all moves, want at most %d", r.Partition, r.Applications, routed[r.Partition])
		}
	}
	return nil
}

// checkpoint calls [restoreCheck.checkpoint]. It omits the partitions that may have a fenced or
// incomplete copy of an application, because a restore changes them.
func (s *soaker) checkpoint(ctx context.Context) error {
	var omitted []int
	if s.moveEvery > 0 {
		moves, err := s.listMoves(ctx, s.cleanedMoves)
		if err != nil {
			return err
		}
		for _, m := range moves {
			omitted = append(omitted, m.From)
			if !m.hasSwitched() {
				omitted = append(omitted, m.To)
			}
		}
	}
	return s.archive.checkpoint(ctx, omitted...)
}
