package cond

import (
	"github.com/trellisdb/trellis/index"
)

// longText is the length in bytes above which a string is split into words incrementally.
const longText = 2 << 10

// text tests the case-folded string s against the comparisons in w, and records which comparisons
// are true. It does not retain s.
func (m *Matcher) text(w *propertyTests, s string) {
	if w.byString != nil {
		m.setLeaves(w.byString[s])
	}
	for i := range w.globs {
		if !m.Spend(1 + len(s)/StepBytes) {
			return
		}
		if w.globs[i].pattern.MatchPaced(s, m) {
			m.set(w.globs[i].leaf)
		}
	}
	if w.words == nil {
		return
	}
	if runs := len(w.runs)+len(w.wordGlobs) > 0 && index.HasRuns(s); runs || len(s) > longText {
		m.segments(w, s, runs)
		return
	}
	m.words = index.Words(m.words[:0], s)
	for _, word := range m.words {
		m.word(w, word)
	}
	clear(m.words) // The words alias s, which must not be retained.
}

// word evaluates the word searches in w against one word and records the matches.
func (m *Matcher) word(w *propertyTests, word string) {
	if !m.Spend(1) {
		return
	}
	m.setLeaves(w.words[word])
	for i := range w.wordGlobs {
		if !m.Spend(1) || !m.Pace(len(word)/StepBytes) {
			return
		}
		if w.wordGlobs[i].pattern.MatchPaced(word, m) {
			m.set(w.wordGlobs[i].leaf)
		}
	}
}

// segments splits s into words and tests each word against the word searches in w. If the last
// argument is true, it also tests each sequence of letters in a script that is written without
// spaces, such as Thai; see [index.Parts].
func (m *Matcher) segments(w *propertyTests, s string, runs bool) {
	run := index.Part{Graphemes: m.words[:0]}
	start := 0
	for seg := range index.Segments(s) {
		if !m.Pace(1 + (seg.End-seg.Start)/8) {
			break
		}
		if seg.IsWord {
			m.word(w, s[seg.Start:seg.End])
		}
		inRun := runs && seg.IsWord && seg.Script != index.Spaced
		if len(run.Graphemes) > 0 && (!inRun || seg.Script != run.Script) {
			m.run(w, &run)
			run.Graphemes = run.Graphemes[:0]
		}
		if !inRun || (len(run.Graphemes) == cap(run.Graphemes) && !m.growRun(&run)) {
			continue
		}
		if len(run.Graphemes) == 0 {
			run.Script, start = seg.Script, seg.Start
		}
		run.Text, run.Graphemes = s[start:seg.End], append(run.Graphemes, s[seg.Start:seg.End])
	}
	if len(run.Graphemes) > 0 {
		m.run(w, &run)
	}
	if cap(run.Graphemes) <= longText {
		m.words = run.Graphemes
	}
	clear(m.words[:cap(m.words)]) // The words alias s, which must not be retained.
}

// growRun increases the capacity of run.Graphemes, after reserving the memory from the meter. It
// returns false if the meter denies the reservation.
func (m *Matcher) growRun(run *index.Part) bool {
	n := len(run.Graphemes) + len(run.Graphemes)/4 + 32
	if m.Meter != nil && m.err == nil {
		m.err = m.Meter.Scratch(n * stringSize)
	}
	if m.err == nil {
		run.Graphemes = append(make([]string, 0, n), run.Graphemes...)
	}
	return m.err == nil
}

// run evaluates the word searches in w against a sequence of letters, and records the matches. The
// letters belong to a writing system that does not separate words with spaces, so every substring
// counts as a word.
func (m *Matcher) run(w *propertyTests, run *index.Part) {
	for i := range w.runs {
		if m.runContains(run, &w.runs[i].run) {
			m.set(w.runs[i].leaf)
		}
	}
	for i := range w.wordGlobs {
		if w.wordGlobs[i].matchesRun(run, m) {
			m.set(w.wordGlobs[i].leaf)
		}
	}
	m.work += len(run.Graphemes) * len(w.runs) / 16
}

// runContains reports whether the letter sequence target occurs in run. Unlike [index.Part.Has], it
// searches in short, overlapping windows, so that the meter can interrupt the search between
// windows.
func (m *Matcher) runContains(run, target *index.Part) bool {
	const window = 64 // number of start positions per window
	part, n := *run, len(target.Graphemes)
	for from := 0; from+n <= len(run.Graphemes); from += window {
		part.Graphemes = run.Graphemes[from:min(len(run.Graphemes), from+window+n-1)]
		if !m.Pace(1 + (len(part.Graphemes)-n)*n/16) {
			return false
		}
		if part.Has(target) {
			return true
		}
	}
	m.steps++
	return false
}
