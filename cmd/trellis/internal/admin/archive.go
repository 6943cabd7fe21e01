package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/storage/entity"
)

// StoreHelp is the help text for commands that read a store.
const StoreHelp = `A store is a value of backup-to: a directory or s3://BUCKET/PREFIX. The command never
writes to it. The backup-s3-… and asset-s3-… settings and the keys are read from the
environment or from --config. A time is an RFC 3339 time, such as
2027-01-05T09:41:07Z, or a duration before now, such as 10m.`

// timeFlag is a flag whose value is a past RFC 3339 time or a duration before now.
type timeFlag struct {
	time.Time
	relative bool // whether the time was given as a duration
}

var errInvalidTime = errors.New("must be an RFC 3339 time with a time zone, such as 2027-01-05T09:41:07Z, or a duration before now, such as 10m")

// Set implements [pflag.Value].
func (f *timeFlag) Set(text string) error {
	if d, err := time.ParseDuration(text); err == nil && d >= 0 {
		f.Time = time.Now().Add(-d)
		f.relative = true
		return nil
	}
	t, err := time.Parse(time.RFC3339Nano, text)
	if err != nil {
		return errInvalidTime
	}
	if t.Year() < 1970 {
		return errInvalidTime
	}
	if now := time.Now(); t.After(now.Add(entity.MaxClockSkew)) {
		return fmt.Errorf("must not be in the future; the time is now %s, so check the time zone", now.UTC().Format(time.RFC3339))
	}
	f.Time, f.relative = t, false
	return nil
}

// String implements [pflag.Value].
func (f *timeFlag) String() string {
	if f.IsZero() {
		return ""
	}
	return backup.FormatTime(f.Time)
}

// Type implements [pflag.Value].
func (*timeFlag) Type() string { return "time" }

// lastEntryFlag is a repeatable flag whose values have the form PARTITION:INDEX.
type lastEntryFlag map[entity.Partition]uint64

var errInvalidLastEntry = errors.New("must be a partition and a log index, such as 3:1207")

// Set implements [pflag.Value].
func (f *lastEntryFlag) Set(text string) error {
	var p entity.Partition
	var index uint64
	if _, err := fmt.Sscanf(text, "%d:%d", &p, &index); err != nil {
		return errInvalidLastEntry
	}
	if fmt.Sprintf("%d:%d", p, index) != text { // Sscanf ignores trailing text.
		return errInvalidLastEntry
	}
	if _, repeated := (*f)[p]; repeated {
		return fmt.Errorf("must be given only once for partition %d", p)
	}
	if *f == nil {
		*f = lastEntryFlag{}
	}
	(*f)[p] = index
	return nil
}

// String implements [pflag.Value].
func (f *lastEntryFlag) String() string {
	var values []string
	for p, index := range *f {
		values = append(values, fmt.Sprintf("%d:%d", p, index))
	}
	slices.Sort(values)
	return strings.Join(values, ",")
}

// Type implements [pflag.Value].
func (*lastEntryFlag) Type() string { return "P:INDEX" }

// archiveSource holds the flags that select a store, a cluster in it and a time.
type archiveSource struct {
	from, cluster, config string
	at                    timeFlag
	lastEntries           lastEntryFlag
}

func (s *archiveSource) addFlags(cmd *cobra.Command, fromUsage string) {
	cmd.Flags().StringVar(&s.from, "from", "", fromUsage)
	cmd.Flags().StringVar(&s.cluster, "cluster", "", "ID of the cluster, if the store contains several")
	cmd.Flags().StringVar(&s.config, "config", "", "configuration file of a node, for its S3 settings and keys (env: TRELLIS_CONFIG)")
}

func (s *archiveSource) addTimeFlag(cmd *cobra.Command) {
	cmd.Flags().Var(&s.at, "at", "time to restore from the store (default: the end of the archive)")
	cmd.Flags().Var(&s.lastEntries, "last-entry", "last log entry to restore in partition P, if a wrong clock has made the time ambiguous; repeatable")
}

// isFile reports whether --from names a backup file rather than a store.
func (s *archiveSource) isFile() (bool, error) {
	if strings.HasPrefix(s.from, "s3://") {
		return false, nil
	}
	if s.from != "-" {
		info, err := os.Stat(s.from)
		if err != nil {
			return false, fmt.Errorf("open backup or store: %w", err)
		}
		if info.IsDir() {
			return false, nil
		}
	}
	if !s.at.IsZero() || s.cluster != "" {
		return false, errors.New("--at and --cluster require --from to be a store, not a backup file")
	}
	if s.lastEntries != nil {
		return false, errors.New("--last-entry requires --from to be a store, not a backup file")
	}
	return true, nil
}

// settings loads the settings that are needed to read a store. It ignores all other settings, so
// that a node's configuration file can be used on another machine.
func (s *archiveSource) settings() (*server.Config, error) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.String("config", s.config, "")
	cfg, err := serve.LoadSelectedConfig(flags, func(key string) bool {
		return strings.HasPrefix(key, "backup-s3-") || strings.HasPrefix(key, "asset-s3-") || key == "secret-key-file" || strings.HasPrefix(key, "cluster-secret")
	})
	return cfg.Config, err
}

// open opens the archive of the selected cluster, which prints its warnings to stderr.
func (s *archiveSource) open(ctx context.Context, stderr io.Writer) (*backup.Archive, error) {
	if isFile, err := s.isFile(); err != nil {
		return nil, err
	} else if isFile {
		return nil, fmt.Errorf("--from must be a directory or s3://BUCKET/PREFIX (got the file %s)", s.from)
	}
	settings, err := s.settings()
	if err != nil {
		return nil, err
	}
	store, err := settings.BackupStore.OpenStore(s.from)
	if err != nil {
		return nil, fmt.Errorf("open %s with the backup-s3-… settings: %w", s.from, err)
	}
	clusters, err := backup.Clusters(ctx, store)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", s.from, err)
	}
	id, _ := entity.ParseID(s.cluster)
	switch {
	case len(clusters) == 0:
		return nil, fmt.Errorf("%s contains no scheduled backups and no archived log", s.from)
	case s.cluster == "" && len(clusters) == 1:
		id = clusters[0]
	case !slices.Contains(clusters, id):
		return nil, s.chooseCluster(ctx, store, clusters)
	}
	archive, err := backup.OpenArchive(ctx, store, id, func(err error) { fmt.Fprintln(stderr, "warning:", err) })
	if err != nil {
		return nil, err
	}
	for p := range s.lastEntries {
		if p > archive.Partitions {
			return nil, fmt.Errorf("--last-entry must name a partition from 0 to %d (got %d)", archive.Partitions, p)
		}
	}
	archive.LastEntries = s.lastEntries
	return archive, nil
}

// chooseCluster returns an error that lists the valid values of --cluster.
func (s *archiveSource) chooseCluster(ctx context.Context, store backup.Store, clusters []entity.ID) error {
	backups, err := backup.List(ctx, store)
	if err != nil {
		return err
	}
	newest := make(map[entity.ID]string)
	for _, b := range backups {
		newest[b.Cluster] = " (last backup at " + backup.FormatTime(b.Started) + ")"
	}
	var list strings.Builder
	for _, id := range clusters {
		fmt.Fprintf(&list, "\n  %s%s", id, newest[id])
	}
	return fmt.Errorf("--cluster must be one of the clusters in %s:%s", s.from, list.String())
}

// printLoaded prints the point to which a partition was restored.
func printLoaded(w io.Writer, l *recovery.Loaded) {
	last := "last entry at"
	if l.Entries == 0 {
		last = "read at"
	}
	fmt.Fprintf(w, "partition %d: index %d, %s %s (replayed %d entries after %s)\n",
		l.Partition, l.Applied, last, backup.FormatTime(l.Last), l.Entries, l.Base.Name)
}

// lastTime returns the latest time that any of the partitions reached.
func lastTime(all []recovery.Loaded) time.Time {
	return slices.MaxFunc(all, func(a, b recovery.Loaded) int { return a.Last.Compare(b.Last) }).Last
}

// warnIfAfterEnd warns if the archives of all partitions end before the requested time. If only
// some do, it prints a note instead, because most clusters have idle partitions. The store does not
// reveal whether a partition was idle or its writes were never archived.
func warnIfAfterEnd(w io.Writer, at time.Time, all []recovery.Loaded) {
	var ended []entity.Partition
	for _, l := range all {
		if l.Exhausted && at.After(l.Last) {
			ended = append(ended, l.Partition)
		}
	}
	switch len(ended) {
	case 0:
	case len(all):
		fmt.Fprintf(w, "warning: %s is after the end of the archive at %s; either there were no later writes, or they were not archived\n",
			backup.FormatTime(at), backup.FormatTime(lastTime(all)))
	default:
		fmt.Fprintf(w, "note: the archive of partitions %v ends before %s; this is normal for idle partitions, and writes are missing only if archiving was behind\n",
			ended, backup.FormatTime(at))
	}
}

// warnIfUncertain warns about partitions that have more than one history for the requested time, or
// whose result may be affected by a wrong clock.
func warnIfUncertain(w io.Writer, all []recovery.Loaded) {
	for _, l := range all {
		for _, warning := range l.Warnings {
			fmt.Fprintf(w, "warning: partition %d: %s\n", l.Partition, warning)
		}
		if l.Overlapping != "" {
			fmt.Fprintf(w, "warning: the timeline %s overlaps the restored one; if a clock was wrong or a copy of a node used this store, verify the result\n", l.Overlapping)
		}
	}
}

// withScratch calls f with an empty temporary state below dir, and deletes the state afterward.
func withScratch(dir string, f func(*recovery.Scratch) error) error {
	scratch, err := recovery.OpenScratch(recoveryConfig(dir, "restore"))
	if err != nil {
		return err
	}
	err = f(scratch)
	return errors.Join(err, scratch.Close())
}

// loadAt restores a partition to the given time, or to the end of the archive if the time is zero.
func loadAt(ctx context.Context, scratch *recovery.Scratch, archive *backup.Archive, p entity.Partition, at time.Time) (recovery.Loaded, error) {
	plan, err := archive.Plan(ctx, p, at)
	if err != nil {
		return recovery.Loaded{}, err
	}
	return scratch.Load(ctx, plan)
}

// findApplications returns the applications that had a name or UUID at any archived time from since
// onward, oldest first. It may also return earlier ones. The result is not empty unless there is an
// error. If it finds some although a part of the archive is unreadable, it prints a warning.
func findApplications(ctx context.Context, archive *backup.Archive, scratchDir, org, name string, since time.Time, stderr io.Writer) ([]recovery.Application, error) {
	plans, err := archive.PlansSince(ctx, entity.System, since)
	if err != nil {
		return nil, err
	}
	var apps []recovery.Application
	for _, plan := range plans {
		err = errors.Join(err, withScratch(scratchDir, func(scratch *recovery.Scratch) error {
			return scratch.TrackApplication(ctx, plan, org, name, func(app recovery.Application) {
				i := slices.IndexFunc(apps, func(a recovery.Application) bool { return a.ID == app.ID })
				if i < 0 {
					i, apps = len(apps), append(apps, app)
				}
				app.Partitions = apps[i].Partitions
				if !slices.Contains(app.Partitions, app.Partition) {
					app.Partitions = append(app.Partitions, app.Partition)
				}
				apps[i] = app
			})
		}))
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
	}
	switch {
	case len(apps) > 0:
		if err != nil {
			fmt.Fprintf(stderr, "warning: other applications with this name may be missing: %v\n", err)
		}
		return apps, nil
	case !since.IsZero():
		return findApplications(ctx, archive, scratchDir, org, name, time.Time{}, stderr)
	case err != nil:
		return nil, err
	}
	return nil, fmt.Errorf("application %s/%s not found in the archive", org, name)
}

// describeApplication distinguishes an application from others with the same name.
func describeApplication(app recovery.Application) string {
	if app.Deleted.IsZero() {
		return app.ID.String()
	}
	return fmt.Sprintf("%s (deleted at %s)", app.ID, backup.FormatTime(app.Deleted))
}
