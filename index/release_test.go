package index

import (
	"testing"
)

func TestLargeSurveyIsReleased(t *testing.T) {
	b := builder{survey: survey{paths: make([]pathStats, 0, maxKeptPaths+1)}}
	if b.release(); cap(b.survey.paths) != 0 {
		t.Error("the builder has kept a large survey")
	}
}
