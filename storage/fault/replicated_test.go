package fault

import (
	"fmt"
	"regexp"
	"slices"
	"testing"
)

func TestReplicatedMessagesAreStoredUnchangedAndDisplayedReworded(t *testing.T) {
	verb := regexp.MustCompile(`%[.0-9]*[a-zA-Z]`)
	for current, stored := range storedFormats {
		verbs := verb.FindAllString(current, -1)
		if !slices.Equal(verbs, verb.FindAllString(stored, -1)) {
			t.Errorf("%q and %q have different verbs", current, stored)
			continue
		}
		var args []any
		for i, v := range verbs {
			if v == "%d" {
				args = append(args, i-1)
			} else {
				args = append(args, fmt.Sprint("100% of $1\n", i))
			}
		}
		e := Replicated(Conflict, current, args...)
		message := e.ForProtocol(11).Message
		if want := fmt.Sprintf(stored, args...); message != want {
			t.Errorf("stored message = %q, want %q", message, want)
		}
		want := fmt.Sprintf(current, args...)
		if got := e.ForProtocol(12).Message; got != want {
			t.Errorf("protocol 12 stores %q, want %q", got, want)
		}
		outer := Replicated(Conflict, "a: %s", e)
		if outer.ForProtocol(11).Message != "a: "+message || outer.ForProtocol(12).Message != "a: "+want {
			t.Errorf("nested message has the wordings %q and %q", outer.OldMessage, outer.Message)
		}
		if got := Reword(message); got != want {
			t.Errorf("Reword(%q) = %q, want %q", message, got, want)
		}
		if got := Reword(want); got != want {
			t.Errorf("Reword(%q) = %q, want no change", want, got)
		}
	}
}

func TestOtherMessagesAreNotReworded(t *testing.T) {
	for _, message := range []string{"", "no such entity in collection items", "many entities, more than the 5 allowed"} {
		if got := Reword(Replicated(Conflict, "%s", message).Message); got != message {
			t.Errorf("Reword(%q) = %q, want no change", message, got)
		}
	}
}
