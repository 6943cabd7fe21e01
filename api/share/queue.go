package share

import (
	"context"
	"slices"
	"sync"
)

// Queue lets so many work at a time. The others wait, and holders take turns: however many
// one of them sends, another waits for one of each at most. Large work can have several
// places. It is safe for concurrent use.
type Queue struct {
	waiting *Pool

	mu    sync.Mutex
	most  int // places of one holder, unless it is more at once
	free  int // places; less than 0: the last one to enter had more than there were
	has   map[Holder]int
	turns []*line // holders who wait, the next one first
	lines map[Holder]*line
}

// line are the waiting ones of a holder, first come first served.
type line struct {
	holder Holder
	ones   []one
}

// one is one who waits. Closing the channel lets him go.
type one struct {
	turn   chan struct{}
	places int
}

// NewQueue returns a queue with so many places, in which at most as many as waiting wait.
func NewQueue(atATime, waiting int) *Queue {
	return &Queue{waiting: NewPool(int64(waiting)), most: atATime, free: atATime, has: map[Holder]int{}, lines: map[Holder]*line{}}
}

// Divide lets one holder enter at most so many of the places from now on. It is for work that
// cannot yield: another holder finds a place without waiting for its end.
func (q *Queue) Divide(most int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.most = most
	for q.free > 0 && q.next() {
	}
}

// Enter waits until it is a holder's turn. It returns false when ctx ends. It also
// returns false at once if too many wait, and most of them for this holder. After true,
// the caller must call Leave with the same places. One who has more places than there are
// has all of them.
func (q *Queue) Enter(ctx context.Context, h Holder, places int) bool {
	q.mu.Lock()
	if q.free > 0 && q.has[h] < q.most { // then no one waits who could go
		q.take(h, places)
		q.mu.Unlock()
		return true
	}
	if !q.waiting.Take(h, 1) {
		q.mu.Unlock()
		return false
	}
	defer q.waiting.Give(h, 1)
	l, turn := q.wait(h, places)
	q.mu.Unlock()

	select {
	case <-turn:
		return true
	case <-ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range l.ones {
		if l.ones[i].turn == turn {
			l.ones = append(l.ones[:i], l.ones[i+1:]...)
			return false
		}
	}
	q.leave(h, places) // it was let go at the same moment
	return false
}

func (q *Queue) take(h Holder, places int) {
	q.free -= places
	q.has[h] += places
}

// wait puts one behind the others of its holder.
func (q *Queue) wait(h Holder, places int) (*line, chan struct{}) {
	l := q.lines[h]
	if l == nil {
		l = &line{holder: h}
		q.lines[h] = l
		q.turns = append(q.turns, l)
	}
	turn := make(chan struct{})
	l.ones = append(l.ones, one{turn, places})
	return l, turn
}

// Yield lets somebody who waits go first, and returns when it is the holder's turn again. Long
// work with one place calls it now and then between Enter and Leave.
func (q *Queue) Yield(h Holder) {
	q.mu.Lock()
	if len(q.turns) == 0 {
		q.mu.Unlock()
		return
	}
	_, turn := q.wait(h, 1)
	q.leave(h, 1)
	q.mu.Unlock()
	<-turn
}

// Leave gives a holder's places back, and lets others enter.
func (q *Queue) Leave(h Holder, places int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.leave(h, places)
}

func (q *Queue) leave(h Holder, places int) {
	q.free += places
	if q.has[h] -= places; q.has[h] == 0 {
		delete(q.has, h)
	}
	for q.free > 0 && q.next() {
	}
}

// next lets the first one go of the next holder who may have more, who then waits behind the
// other holders. It returns false if there is none.
func (q *Queue) next() bool {
	i := slices.IndexFunc(q.turns, func(l *line) bool { return q.has[l.holder] < q.most })
	if i < 0 {
		return false
	}
	l := q.turns[i]
	q.turns = slices.Delete(q.turns, i, i+1)
	if len(l.ones) > 0 { // else all of them gave up
		q.take(l.holder, l.ones[0].places)
		close(l.ones[0].turn)
		l.ones = l.ones[1:]
	}
	if len(l.ones) > 0 {
		q.turns = append(q.turns, l)
	} else {
		delete(q.lines, l.holder)
	}
	return true
}
