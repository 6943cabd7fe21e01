package fault_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
)

func TestClientError(t *testing.T) {
	for _, tc := range []struct {
		err    error
		client bool
	}{
		{nil, false},
		{errors.New("a disk"), false},
		{fault.New(fault.NoQuorum, "no majority"), false},
		{fault.New(fault.NotImplemented, "not offered"), false},
		{fault.New(fault.IllegalArgument, "no number"), true},
		{fmt.Errorf("read a parameter: %w", fault.New(fault.TooManyRequests, "later")), true},
	} {
		if f := fault.ClientError(tc.err); (f != nil) != tc.client {
			t.Errorf("%v: %v", tc.err, f)
		}
	}
}

// Release 0.4 was built with Unicode 15.0.0, which has U+1FAE8 but neither U+1FAE9 nor U+A7CB.
func TestMessagesAreQuotedLikeRelease04(t *testing.T) {
	const text = "é\n\xff\U0001fae8\U0001fae9\ua7cb"
	const want = "\"é\\n\\xff\U0001fae8\\U0001fae9\\ua7cb\" " + text
	if got := fault.New(fault.IllegalArgument, "%q %s", text, text).Message; got != want {
		t.Errorf("got %+q, want %+q", got, want)
	}
}

func TestTruncate(t *testing.T) {
	for _, tc := range []struct {
		text      string
		most      int
		cut, clip string
	}{
		{"", 3, "", ""},
		{"abc", 3, "abc", "abc"},
		{"abcd", 3, "abc", "abc…"},
		{"abé", 3, "ab", "ab…"}, // A multibyte character is never split.
		{"a\xffb", 3, "ab", "ab"},
	} {
		if got := fault.Truncate(tc.text, tc.most); got != tc.cut {
			t.Errorf("Cut(%q, %d) = %q, want %q", tc.text, tc.most, got, tc.cut)
		}
		if got := fault.Ellipsize(tc.text, tc.most); got != tc.clip {
			t.Errorf("Clip(%q, %d) = %q, want %q", tc.text, tc.most, got, tc.clip)
		}
	}
}
