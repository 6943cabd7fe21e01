package changes

import "testing"

func TestTruncatedFeedDoesNotReceiveAnOlderSharedMessage(t *testing.T) {
	const position, viewIndex = 43, 47
	for tailerIndex, want := range map[uint64]bool{45: false, 47: true, 48: true} {
		for _, morePending := range []bool{false, true} {
			f := &feed{at: positionAfter(position), viewIndex: viewIndex, waiter: waiter{inbox: make(chan *message, 1)}}
			tail := &tailer{}
			tail.mu.at = tailerIndex
			tail.mu.groups = map[fingerprint]*subscriberGroup{f.sharingKey: {feed: f, last: &message{at: positionAfter(tailerIndex)}}}
			if got := tail.join(f, morePending); got != want {
				t.Errorf("tailer at %d, morePending %t: join returned %t, want %t", tailerIndex, morePending, got, want)
			}
		}
	}
}
