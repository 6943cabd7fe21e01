package raftfsm

import (
	"compress/gzip"
	"errors"
	"flag"
	"fmt"
	"hash/fnv"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/corpus"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

var (
	corpusDir      = flag.String("corpus", "testdata/corpus", "directory of the logs that TestCorpus replays")
	completeCorpus = flag.Bool("complete-corpus", false, "convert the recordings in the -corpus directory to logs with results")
)

// TestCorpus replays logs with the results that a release has computed. A difference means that
// replicas would diverge during an upgrade from that release, so never update these files.
func TestCorpus(t *testing.T) {
	if *completeCorpus {
		eachFile(t, "*.recording", completeRecording)
	}
	reached := map[string]bool{}
	eachFile(t, "*.gz", func(t *testing.T, path string) {
		log := readLog(t, path)
		r := newReplayer(t, &log.Start)
		r.machine.tx.Writer.OnWrite = func(p write.Policy) { reached[p.Name] = true }
		for _, want := range log.Entries {
			got := r.apply(want.Index, want.Data, want.Digest != storage.Digest{})
			if difference := differenceOf(&got, &want); difference != "" {
				t.Fatalf("entry %d (%s): %s; halted: %v", want.Index, kindsOf(want.Data), difference, r.halted)
			}
		}
	})
	for _, p := range write.Policies() {
		if !reached[p.Name] {
			t.Errorf("no log writes with the policy %q", p.Name)
		}
	}
}

// eachFile runs a test for each matching file in the corpus and in its directories for releases.
func eachFile(t *testing.T, pattern string, test func(t *testing.T, path string)) {
	direct, directErr := filepath.Glob(filepath.Join(*corpusDir, pattern))
	ofReleases, releasesErr := filepath.Glob(filepath.Join(*corpusDir, "*", pattern))
	paths := slices.Concat(direct, ofReleases)
	if err := errors.Join(directErr, releasesErr); err != nil || len(paths) == 0 {
		t.Fatalf("found no files %s in %s: %v", pattern, *corpusDir, err)
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) { test(t, path) })
	}
}

// differenceOf describes how the results of an entry differ, or returns "". It accepts additional
// notifications, because they are not replicated and only cause a reload.
func differenceOf(got, want *corpus.Entry) string {
	if !slices.Equal(got.Results, want.Results) {
		return fmt.Sprintf("results = %+v, want %+v", got.Results, want.Results)
	}
	if got.Digest != want.Digest {
		return fmt.Sprintf("state differs: it has %d keys, want %d", got.Digest.Keys, want.Digest.Keys)
	}
	for _, notification := range want.Notifications {
		if !slices.Contains(got.Notifications, notification) {
			return fmt.Sprintf("notifications = %q, want %q", got.Notifications, want.Notifications)
		}
	}
	return ""
}

func kindsOf(data []byte) string {
	cmds, _ := command.DecodeEntry(data)
	var kinds []string
	for _, cmd := range cmds {
		kinds = append(kinds, fmt.Sprintf("%T", command.Main(cmd.Op)))
	}
	return strings.Join(kinds, ", ")
}

// replayer applies a log to its own state machine.
type replayer struct {
	*fixture
	notifications []string // those of the current entry
}

func newReplayer(t *testing.T, start *corpus.Start) *replayer {
	r := &replayer{fixture: &fixture{t: t, state: newState(t)}}
	batch := r.state.NewBatch(start.Partition)
	for i, key := range start.Keys {
		batch.Set(key, start.Values[i])
	}
	if err := errors.Join(batch.Commit(), batch.Close()); err != nil {
		t.Fatal(err)
	}
	var err error
	r.machine, err = Open(Config{
		Partition:      start.Partition,
		State:          r.state,
		DedupEntries:   start.DedupEntries,
		Halt:           func(err error) { r.halted = err },
		OnTasksChanged: func() { r.notify("tasks") },
		OnChange:       func(s ChangeScope) { r.notify("collection %d/%d", s.App, s.Collection) },
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *replayer) notify(format string, args ...any) {
	r.notifications = append(r.notifications, fmt.Sprintf(format, args...))
}

// apply applies one entry and returns its results.
func (r *replayer) apply(index uint64, data []byte, withDigest bool) corpus.Entry {
	r.notifications = nil
	var before [versionSlots]entity.Version
	for slot := range entity.AppID(versionSlots) {
		before[slot] = r.machine.Version(slot)
	}
	outcomes, _ := r.machine.Apply(&raft.Log{Index: index, Data: data}).([]command.Outcome)
	for slot := range entity.AppID(versionSlots) {
		after := r.machine.Version(slot)
		if after.Principals != before[slot].Principals {
			r.notify("principals %d", slot)
		}
		if after.Grants != before[slot].Grants {
			r.notify("grants %d", slot)
		}
	}
	entry := corpus.Entry{Index: index, Data: data, Notifications: r.notifications}
	for _, outcome := range outcomes {
		entry.Results = append(entry.Results, resultOf(outcome))
	}
	if withDigest {
		entry.Digest = r.digest()
	}
	return entry
}

func resultOf(outcome command.Outcome) corpus.Result {
	hash := fnv.New64a()
	writeValue(hash, reflect.ValueOf(outcome))
	result := corpus.Result{Work: outcome.Work, Hash: hash.Sum64()}
	if f := outcome.Fault; f != nil {
		result.Fault = fmt.Sprintf("%s: %.100s", f.Code, f.Message)
	}
	return result
}

// writeValue writes the contents of v. It omits field names and empty fields, so that a field can
// be renamed or appended. It also omits interfaces, because the cause of an error is never stored.
func writeValue(w io.Writer, v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		writeValue(w, v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			field := v.Field(i)
			isEmpty := field.IsZero() || field.Kind() == reflect.Slice && field.Len() == 0
			if !isEmpty && field.Kind() != reflect.Interface {
				fmt.Fprintf(w, "%d:", i)
				writeValue(w, field)
			}
		}
	case reflect.Slice, reflect.Array:
		if v.Type() == reflect.TypeFor[[]byte]() {
			fmt.Fprintf(w, "%s", v.Bytes())
			break
		}
		for i := range v.Len() {
			writeValue(w, v.Index(i))
		}
	default:
		fmt.Fprintf(w, "%#v", v)
	}
	fmt.Fprint(w, ";")
}

// completeRecording replaces a recording with two logs that have results. In the second log, the
// commands also run out of budget.
func completeRecording(t *testing.T, path string) {
	log := readLog(t, path)
	log.Entries = withCurrentProtocol(log.Entries)
	computeResults(t, log)
	name := strings.TrimSuffix(path, ".recording")
	if len(log.Entries) > 0 {
		writeLog(t, name+".gz", log)
	}
	if addExhaustedCommands(log) {
		computeResults(t, log)
		writeLog(t, name+"-exhausted.gz", log)
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
}

// withCurrentProtocol gives all commands the newest protocol, because the next release will keep
// the rules of only that one. It omits malformed entries.
func withCurrentProtocol(entries []corpus.Entry) (converted []corpus.Entry) {
	for _, entry := range entries {
		cmds, err := command.DecodeEntry(entry.Data)
		if err != nil {
			continue
		}
		for i := range cmds {
			if cmds[i].Protocol != 0 {
				cmds[i].Protocol = protocol.Newest
			}
		}
		converted = append(converted, corpus.Entry{Index: entry.Index, Data: command.AppendEntry(nil, cmds)})
	}
	return converted
}

// computeResults applies a log and stores the results in it. It ends the log before an entry that
// halts the machine.
func computeResults(t *testing.T, log *corpus.Log) {
	r := newReplayer(t, &log.Start)
	digestInterval := 1 + len(log.Entries)/16
	for i, entry := range log.Entries {
		remaining := len(log.Entries) - 1 - i
		log.Entries[i] = r.apply(entry.Index, entry.Data, remaining%digestInterval == 0)
		if r.halted != nil {
			log.Entries = log.Entries[:i]
			return
		}
	}
}

// addExhaustedCommands starts each entry with a copy of its first command, whose budget is a random
// part of the work that the command needs. It reports whether any command is expensive enough.
func addExhaustedCommands(log *corpus.Log) (added bool) {
	for i, entry := range log.Entries {
		cmds := valueOrPanic(command.DecodeEntry(entry.Data))
		if len(entry.Results) == 0 || entry.Results[0].Work <= command.MinBudget {
			continue
		}
		exhausted := cmds[0]
		exhausted.Request = command.RequestID{}
		exhausted.Idempotent = nil
		exhausted.Budget = command.MinBudget + rand.N(entry.Results[0].Work-command.MinBudget)
		exhausted.Throttled = rand.N(8) == 0
		log.Entries[i].Data = command.AppendEntry(nil, slices.Insert(cmds, 0, exhausted))
		added = true
	}
	return added
}

func readLog(t *testing.T, path string) *corpus.Log {
	file := valueOrPanic(os.Open(path))
	defer file.Close()
	var r io.Reader = file
	if strings.HasSuffix(path, ".gz") {
		r = valueOrPanic(gzip.NewReader(file))
	}
	log, err := corpus.Read(r)
	if err != nil {
		t.Fatal(err)
	}
	return log
}

func writeLog(t *testing.T, path string, log *corpus.Log) {
	file := valueOrPanic(os.Create(path))
	w := gzip.NewWriter(file)
	if err := errors.Join(corpus.Write(w, log), w.Close(), file.Close()); err != nil {
		t.Fatal(err)
	}
}
