package admin

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/storage/entity"
)

// PastExport implements "trellis export --from". It restores the system partition and the
// application's partition temporarily, and exports the application from them.
type PastExport struct {
	archiveSource
	target    *client.AppClient
	before    indexFlag
	partition uint32
	scratch   string
}

// NewPastExport adds the flags of "trellis export --from" to cmd. The flags of target, which
// selects the application, must already be added.
func NewPastExport(cmd *cobra.Command, target *client.AppClient) *PastExport {
	e := &PastExport{target: target}
	e.addFlags(cmd)
	return e
}

// Source returns the value of --from, which is empty for an export from a running node.
func (e *PastExport) Source() string { return e.from }

// indexFlag is a flag whose value is a log index.
type indexFlag uint64

// Set implements [pflag.Value].
func (f *indexFlag) Set(text string) error {
	index, err := strconv.ParseUint(text, 10, 64)
	if err != nil || index == 0 {
		return errors.New(`must be a log index from the first column of "trellis backup log"; if you passed a shell variable, it may be empty`)
	}
	*f = indexFlag(index)
	return nil
}

// String implements [pflag.Value].
func (f *indexFlag) String() string { return strconv.FormatUint(uint64(*f), 10) }

// Type implements [pflag.Value].
func (*indexFlag) Type() string { return "uint" }

// errNoApplication reports that the restored system partition has no record of an application.
var errNoApplication = errors.New("did not exist")

func (e *PastExport) addFlags(cmd *cobra.Command) {
	e.archiveSource.addFlags(cmd, "store or backup file to export from, instead of a running node")
	e.addTimeFlag(cmd)
	cmd.Flags().Var(&e.before, "before", "export the state just before the log entry with this index, instead of using --at")
	cmd.Flags().Uint32Var(&e.partition, "partition", 0, "partition to which the index of --before belongs, if the application was moved")
	cmd.Flags().StringVar(&e.scratch, "scratch", "", scratchUsage)
	configureClient := cmd.PersistentPreRunE
	cmd.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		flags := cmd.Flags()
		switch {
		case flags.Changed("before") && flags.Changed("at"):
			return errors.New("--at and --before cannot be used together")
		case flags.Changed("partition") && (e.before == 0 || e.partition == 0):
			return errors.New("--partition must be at least 1, and requires --before")
		case flags.Changed("from") && (e.from == "" || e.from == "-"):
			return errors.New("--from must be a store or the path of a backup file")
		case e.from != "":
			return checkOfflineInput(cmd, args)
		}
		if err := rejectFlags(cmd, "requires --from", "at", "before", "last-entry", "scratch", "cluster", "config"); err != nil {
			return err
		}
		return configureClient(cmd, args)
	}
}

// Stream passes the export to consume, and prints the restored times to stderr.
func (e *PastExport) Stream(ctx context.Context, o server.ExportOptions, stderr io.Writer, consume func(io.Reader) error) error {
	settings, err := e.settings()
	if err != nil {
		return err
	}
	isFile, err := e.isFile()
	if err != nil {
		return err
	}
	load := e.loadArchive
	if isFile {
		load = e.loadFile
	}
	return withScratch(e.scratch, func(scratch *recovery.Scratch) error {
		at, err := load(ctx, scratch, stderr)
		if err != nil {
			return fmt.Errorf("export from %s: %w", e.from, err)
		}
		r, pipe := io.Pipe()
		done := make(chan struct{})
		go func() {
			defer close(done)
			buffered := bufio.NewWriterSize(pipe, 64<<10)
			err := settings.ExportState(ctx, scratch.State(), e.target.Org, e.target.App, at, o, buffered)
			if err == nil {
				err = buffered.Flush()
			}
			pipe.CloseWithError(err)
		}()
		err = consume(r)
		r.CloseWithError(err)
		<-done
		return err
	})
}

// application looks up the application in the system partition, which was restored to the given
// time.
func (e *PastExport) application(scratch *recovery.Scratch, at time.Time) (recovery.Application, error) {
	app, found, err := scratch.FindApplication(e.target.Org, e.target.App)
	switch name := e.target.Org + "/" + e.target.App; {
	case err != nil:
		return app, err
	case !found:
		return app, fmt.Errorf("application %s %w at %s", name, errNoApplication, backup.FormatTime(at))
	case !app.Deleted.IsZero():
		return app, e.deletedError(app)
	}
	return app, nil
}

func (e *PastExport) deletedError(app recovery.Application) error {
	return fmt.Errorf("application %s/%s was deleted at %s; choose an earlier time", e.target.Org, e.target.App, backup.FormatTime(app.Deleted))
}

// explainMissing returns the error for an application that was purged before the given time, or
// missing if the archive has no such application.
func (e *PastExport) explainMissing(ctx context.Context, archive *backup.Archive, at time.Time, missing error) error {
	// A failed search only makes the message less specific.
	apps, _ := findApplications(ctx, archive, e.scratch, e.target.Org, e.target.App, time.Time{}, io.Discard)
	for _, app := range slices.Backward(apps) {
		if !app.Deleted.IsZero() && !app.Deleted.After(at) {
			return e.deletedError(app)
		}
	}
	return missing
}

// planBefore returns the plan for --before and the time of that entry. An index belongs to a
// partition, so planBefore tries each partition of each application that has had the name, and
// prefers the one whose entry has a command of the application.
// It also returns the applications that the plan's partition has stored.
func (e *PastExport) planBefore(ctx context.Context, archive *backup.Archive, stderr io.Writer) (plan *backup.Plan, at time.Time, owners []entity.ID, err error) {
	apps, err := findApplications(ctx, archive, e.scratch, e.target.Org, e.target.App, time.Time{}, stderr)
	if err != nil {
		return nil, at, nil, err
	}
	var matches []string
	stored := map[entity.Partition][]entity.ID{}
	err = fmt.Errorf("partition %d has not stored the application", e.partition)
	for _, app := range apps {
		for _, p := range app.Partitions {
			stored[p] = append(stored[p], app.ID)
			if e.partition != 0 && uint32(p) != e.partition {
				continue
			}
			candidate, appended, failure := archive.PlanBefore(ctx, p, uint64(e.before))
			if len(matches) == 0 {
				plan = candidate
				at = appended
				err = failure
			}
			if failure == nil && recovery.HasCommand(candidate.Before, app.Number) {
				matches = append(matches, fmt.Sprintf("%s in partition %d", describeApplication(app), p))
			}
		}
	}
	switch {
	case len(matches) > 1:
		return nil, at, nil, fmt.Errorf("index %d is ambiguous; pass a UUID to --app, or use --partition, to select one of: %s", e.before, strings.Join(matches, ", "))
	case err != nil:
		return nil, at, nil, fmt.Errorf(`%w; take the index from "trellis backup log" for %s/%s`, err, e.target.Org, e.target.App)
	}
	return plan, at, stored[plan.Partition()], nil
}

// loadFile restores the two partitions from a backup file and returns the time of the backup. It
// reads the file twice, because the system partition is stored last.
func (e *PastExport) loadFile(ctx context.Context, scratch *recovery.Scratch, stderr io.Writer) (at time.Time, err error) {
	if e.before != 0 {
		return at, errors.New("--before requires --from to be a store, not a backup file")
	}
	load := func(p entity.Partition) error {
		f, err := os.Open(e.from)
		if err != nil {
			return err
		}
		defer f.Close()
		manifest, err := scratch.LoadBackup(ctx, bufio.NewReaderSize(f, 1<<20), p)
		at = manifest.Created
		return err
	}
	if err := load(entity.System); err != nil {
		return at, err
	}
	app, err := e.application(scratch, at)
	if err != nil {
		return at, err
	}
	fmt.Fprintf(stderr, "reading the backup of %s\n", backup.FormatTime(at))
	_, err = scratch.LoadApplication(ctx, app, 0, load)
	return at, err
}

// loadArchive restores the two partitions from a store and returns the time that they reflect.
func (e *PastExport) loadArchive(ctx context.Context, scratch *recovery.Scratch, stderr io.Writer) (at time.Time, err error) {
	archive, err := e.open(ctx, stderr)
	if err != nil {
		return at, err
	}
	var plan *backup.Plan
	var owners []entity.ID
	at = e.at.Time
	if e.before != 0 {
		if plan, at, owners, err = e.planBefore(ctx, archive, stderr); err != nil {
			return at, err
		}
	}
	if plan != nil {
		if _, ok := e.lastEntries[plan.Partition()]; ok {
			return at, fmt.Errorf("--before and --last-entry cannot both be used for partition %d", plan.Partition())
		}
	}
	system, err := loadAt(ctx, scratch, archive, entity.System, at)
	if err != nil {
		return at, err
	}
	printLoaded(stderr, &system)
	if at.IsZero() {
		at = system.Last
	}
	app, err := e.application(scratch, at)
	switch {
	case errors.Is(err, errNoApplication):
		err = e.explainMissing(ctx, archive, at, err)
	case err != nil:
	case plan == nil:
	case !slices.Contains(owners, app.ID):
		err = errors.New("the application's name has been reused, so the index is ambiguous; use --at instead")
	case !recovery.HasCommand(plan.Before, app.Number):
		fmt.Fprintf(stderr, "warning: entry %d has no command of application %s; check that the index is from this application's list in \"trellis backup log\"\n", e.before, app.ID)
	}
	if err != nil {
		return at, err
	}
	var loaded recovery.Loaded
	if plan == nil {
		loaded, err = scratch.LoadArchivedApplication(ctx, app, archive, e.at.Time, &system, func(err error) { fmt.Fprintln(stderr, "warning:", err) })
	} else {
		_, err = scratch.LoadApplication(ctx, app, plan.Partition(), func(entity.Partition) (err error) {
			loaded, err = scratch.Load(ctx, plan)
			return err
		})
	}
	if err != nil {
		return at, err
	}
	printLoaded(stderr, &loaded)
	both := []recovery.Loaded{system, loaded}
	warnIfAfterEnd(stderr, e.at.Time, both[1:]) // The system partition is usually idle.
	warnIfUncertain(stderr, both)
	if e.before == 0 && e.at.IsZero() {
		at = lastTime(both)
	}
	return at, nil
}
