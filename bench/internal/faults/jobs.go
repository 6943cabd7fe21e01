package faults

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// namedEntities returns a generator of entities whose given property has the value "<prefix><n>",
// where n is the entity's sequence number.
func namedEntities(collection, property, prefix string) workload.Entities {
	return workload.Entities{Collection: collection, Append: func(dst []byte, n uint64) []byte {
		return fmt.Appendf(dst, `{%q:"%s%d","number":%d,"text":"what is written here is to be found again"}`, property, prefix, n, n)
	}}
}

// countWork increments a counter. Each increment must be applied exactly once, even if it is
// retried.
type countWork struct {
	client.Application
	count int
}

func (w *countWork) prepare(context.Context) error { return nil }

func (w *countWork) run(ctx context.Context) error {
	return w.Each(ctx, w.count, func(ctx context.Context, q *client.Caller, i int) error {
		body := fmt.Appendf(nil, `{"timestamp":0,"counters":{"survived.hits":%d}}`, 1+i%3)
		return q.Call(ctx, "POST", w.Path("events"), body, fmt.Sprintf("count-%d", i), nil)
	})
}

func (w *countWork) verify(ctx context.Context) error {
	want := int64(0)
	for i := range w.count {
		want += int64(1 + i%3)
	}
	q := w.Caller(0)
	for _, name := range []string{"survived.hits", "survived"} {
		var output struct {
			Counters []struct {
				Values []struct{ Value int64 }
			}
		}
		if err := q.Call(ctx, "GET", w.Path("counters")+"?counter="+name, nil, "", &output); err != nil {
			return err
		}
		if len(output.Counters) != 1 || len(output.Counters[0].Values) != 1 || output.Counters[0].Values[0].Value != want {
			return fmt.Errorf("counter %s is %+v, want %d", name, output.Counters, want)
		}
	}
	return q.Close()
}

// feedWork delivers one activity to the feeds of many followers.
type feedWork struct {
	client.Application
	followers int
	post      string // UUID of the posted activity
}

func (w *feedWork) prepare(ctx context.Context) error {
	if err := namedEntities("users", "username", "reader").Fill(ctx, w.Application, w.followers, nil); err != nil {
		return err
	}
	if err := namedEntities("users", "username", "star").Fill(ctx, w.Application, 1, nil); err != nil {
		return err
	}
	return follow(ctx, w.Application, w.followers, "star0")
}

// follow subscribes the given number of readers to the author's activities.
func follow(ctx context.Context, a client.Application, readers int, author string) error {
	return a.Each(ctx, readers, func(ctx context.Context, q *client.Caller, i int) error {
		return q.Call(ctx, "POST", a.Path("users", fmt.Sprintf("reader%d", i), "following", "users", author), nil, fmt.Sprintf("follow-%s-%d", author, i), nil)
	})
}

// activity is an entry in a feed.
type activity struct {
	UUID string
}

// readFeed returns the first page of a reader's feed.
func readFeed(ctx context.Context, a client.Application, q *client.Caller, reader, limit int) ([]activity, error) {
	var feed struct{ Entities []activity }
	err := q.Call(ctx, "GET", a.Path("users", fmt.Sprintf("reader%d", reader), "feed")+"?limit="+strconv.Itoa(limit), nil, "", &feed)
	return feed.Entities, err
}

// awaitFeeds polls each reader's feed in turn until the given callback reports that the feed is
// complete.
func awaitFeeds(ctx context.Context, a client.Application, readers, limit int, complete func([]activity) (bool, error)) error {
	q := a.Caller(0)
	for reader := 0; reader < readers; {
		posts, err := readFeed(ctx, a, q, reader, limit)
		if err != nil {
			return err
		}
		done, err := complete(posts)
		if err != nil {
			return fmt.Errorf("check feed of user reader%d: %w", reader, err)
		}
		if done {
			reader++
		} else if err := client.Sleep(ctx, 20*time.Millisecond); err != nil {
			return err
		}
	}
	return q.Close()
}

func (w *feedWork) run(ctx context.Context) error {
	q := w.Caller(0)
	var created struct{ Entities []activity }
	body := []byte(`{"verb":"post","content":"to everybody"}`)
	if err := q.Call(ctx, "POST", w.Path("users", "star0", "activities"), body, "post", &created); err != nil {
		return err
	}
	if len(created.Entities) != 1 {
		return fmt.Errorf("server created %d activities, want 1", len(created.Entities))
	}
	w.post = created.Entities[0].UUID
	return errors.Join(awaitFeeds(ctx, w.Application, w.followers, 10, w.delivered), q.Close())
}

// delivered reports whether a feed contains the posted activity. It returns an error if the feed
// contains anything else.
func (w *feedWork) delivered(posts []activity) (bool, error) {
	if len(posts) > 1 || (len(posts) == 1 && posts[0].UUID != w.post) {
		return false, fmt.Errorf("feed contains %v, want only the post %s", posts, w.post)
	}
	return len(posts) == 1, nil
}

func (w *feedWork) verify(ctx context.Context) error {
	return w.Each(ctx, w.followers, func(ctx context.Context, q *client.Caller, i int) error {
		posts, err := readFeed(ctx, w.Application, q, i, 10)
		if err != nil {
			return err
		}
		if present, err := w.delivered(posts); err != nil {
			return fmt.Errorf("check feed of user reader%d: %w", i, err)
		} else if !present {
			return fmt.Errorf("post is missing from the feed of user reader%d", i)
		}
		return nil
	})
}

// clearWork deletes all entities of a collection with a background job.
type clearWork struct {
	client.Application
	entities int
}

// keptEntities is the number of entities in each of the two groups that the clear job must not
// delete: those in an unrelated collection, and those created after the job started.
const keptEntities = 1000

func (w *clearWork) prepare(ctx context.Context) error {
	err := namedEntities("ruins", "name", "d").Fill(ctx, w.Application, w.entities, nil)
	if err == nil {
		err = namedEntities("relics", "name", "k").Fill(ctx, w.Application, keptEntities, nil)
	}
	return err
}

func (w *clearWork) run(ctx context.Context) error {
	q := w.Caller(0)
	var job struct {
		ID     string `json:"jobId"`
		Status string `json:"status"`
	}
	if err := q.Call(ctx, "POST", w.Path("ruins", "_clear"), []byte("{}"), "clear", &job); err != nil {
		return err
	}
	// Create more entities now that the clear job has started. The job must not delete them.
	if err := namedEntities("ruins", "name", "late").Fill(ctx, w.Application, keptEntities, nil); err != nil {
		return err
	}
	for {
		err := q.Call(ctx, "GET", w.Path("ruins", "_clear", job.ID), nil, "", &job)
		if err != nil {
			return errors.Join(err, q.Close())
		}
		if job.Status == "COMPLETE" {
			return q.Close()
		}
		if job.Status == "FAILED" {
			return fmt.Errorf("job %s failed to clear the collection", job.ID)
		}
		if err := client.Sleep(ctx, 200*time.Millisecond); err != nil {
			return err
		}
	}
}

func (w *clearWork) verify(ctx context.Context) error {
	q := w.Caller(0)
	for _, collection := range []string{"ruins", "relics"} {
		n := 0
		err := q.Walk(ctx, collection, 1000, func(raw json.RawMessage) error {
			var e struct{ Name string }
			if err := json.Unmarshal(raw, &e); err != nil {
				return err
			}
			n++
			if e.Name[0] == 'd' {
				return fmt.Errorf("entity %s was not deleted", e.Name)
			}
			return nil
		})
		if err != nil {
			return fmt.Errorf("verify collection %s: %w", collection, err)
		}
		if err := checkCount(w.Target, collection, n, keptEntities); err != nil {
			return err
		}
	}
	return q.Close()
}

// checkCount verifies that both the number of entities found by a scan and the count reported by
// the server equal want.
func checkCount(t client.Target, collection string, found, want int) error {
	conn := client.NewConn(t.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	counts, err := t.Counts(conn)
	if err != nil {
		return err
	}
	if found != want || counts[collection] != want {
		return fmt.Errorf("collection %s has %d entities and a reported count of %d, want %d", collection, found, counts[collection], want)
	}
	return nil
}

// importWork imports an export of the city data set with the "trellis import" command, retrying
// until it succeeds.
type importWork struct {
	client.Application
	to          client.Application
	cities      []data.City
	testCluster *harness.TestCluster
}

// errRejected indicates that an import or export failed with a 4xx status, so retrying would not
// help.
var errRejected = errors.New("request rejected")

func (w *importWork) prepare(ctx context.Context) error {
	if err := cityEntities(w.cities).Fill(ctx, w.Application, len(w.cities), nil); err != nil {
		return err
	}
	if err := w.Each(ctx, len(w.cities)/10, func(ctx context.Context, q *client.Caller, i int) error {
		path := w.Path(citiesCollection, w.cities[i].Name, "likes", citiesCollection, w.cities[i*7%len(w.cities)].Name)
		return q.Call(ctx, "POST", path, nil, fmt.Sprintf("like-%d", i), nil)
	}); err != nil {
		return err
	}
	return w.runImportExport(ctx, w.Application, 0, "export", "-o", w.file("before"))
}

func (w *importWork) file(name string) string {
	return filepath.Join(w.testCluster.Scratch, name+".ndjson")
}

// runImportExport runs "trellis export" or "trellis import" against the given node.
func (w *importWork) runImportExport(ctx context.Context, app client.Application, node int, command string, args ...string) error {
	args = append([]string{command, "--url", (&url.URL{Scheme: "http", Host: w.Nodes[node]}).String(), "--org", app.Org, "--app", app.App}, args...)
	cmd := exec.CommandContext(ctx, w.testCluster.Binary, args...)
	cmd.Env = append(os.Environ(), "TRELLIS_SUPERUSER_PASSWORD="+w.testCluster.Password)
	output, err := cmd.CombinedOutput()
	switch {
	case err == nil:
		return nil
	case bytes.Contains(output, []byte(" returned status 4")):
		return fmt.Errorf("trellis %s: %w: %.300s", command, errRejected, output)
	}
	return fmt.Errorf("trellis %s: %w: %.300s", command, err, output)
}

func (w *importWork) run(ctx context.Context) error {
	var err error
	for node := 0; ctx.Err() == nil; node = (node + 1) % len(w.Nodes) {
		if err = w.runImportExport(ctx, w.to, node, "import", w.file("before")); err == nil || errors.Is(err, errRejected) {
			return err
		}
		if err := client.Sleep(ctx, 100*time.Millisecond); err != nil {
			break
		}
	}
	return errors.Join(err, ctx.Err())
}

func (w *importWork) verify(ctx context.Context) error {
	if err := w.runImportExport(ctx, w.to, 0, "export", "-o", w.file("after")); err != nil {
		return err
	}
	before, err := os.ReadFile(w.file("before"))
	if err != nil {
		return fmt.Errorf("read export: %w", err)
	}
	after, err := os.ReadFile(w.file("after"))
	if err != nil {
		return fmt.Errorf("read export: %w", err)
	}
	if n := bytes.Count(before, []byte{'\n'}); n < len(w.cities) {
		return fmt.Errorf("export has %d lines, want at least %d", n, len(w.cities))
	}
	return compareExports(before, after)
}

// unstablePattern matches the parts of an export that comparisons ignore. An import assigns new
// blob IDs, and its target keeps its own choice of the access mode "open".
var unstablePattern = regexp.MustCompile(`"blob":"[^"]*"|,"openChosen":true`)

// compareExports returns an error if two exports do not contain the same data.
func compareExports(before, after []byte) error {
	// Ignore the temporary "probes" entities that findPartition writes to locate an application.
	lines := func(b []byte) [][]byte {
		return slices.DeleteFunc(bytes.Split(unstablePattern.ReplaceAll(bytes.TrimSpace(b), nil), []byte{'\n'}), func(line []byte) bool { return bytes.Contains(line, []byte(`"probes"`)) })
	}
	oldLines := lines(before)
	newLines := lines(after)
	if len(oldLines) != len(newLines) {
		return fmt.Errorf("original export has %d lines, but the new export has %d", len(oldLines), len(newLines))
	}
	for i := 1; i < len(oldLines)-1; i++ { // Skip the first and last lines, which contain the application name and the time.
		if !bytes.Equal(oldLines[i], newLines[i]) {
			return fmt.Errorf("export line %d changed from %.400s to %.400s", i+1, oldLines[i], newLines[i])
		}
	}
	return nil
}
