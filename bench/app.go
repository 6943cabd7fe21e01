package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
)

// appBench implements the app command. It benchmarks activities, feeds, counters and file
// transfers, and compares them with plain entity and disk writes in the same run.
type appBench struct {
	driver
	followers []int
	posts     int
	assetMB   int

	target client.Application
}

func (f *appBench) flags(flags *pflag.FlagSet) {
	f.measureFlags(flags, 5*time.Second, 2*time.Second, 64)
	flags.IntSliceVar(&f.followers, "followers", []int{0, 100, 10_000}, "follower counts to measure")
	flags.IntVar(&f.posts, "posts", 50, "number of activities posted by each user with followers, which is also the size of the feeds")
	flags.IntVar(&f.assetMB, "asset-mb", 256, "size of the uploaded file, in MB")
}

func (f *appBench) prepare(context.Context) error {
	const minAssetLimitMB = 5 // lowest value that the server accepts for --max-asset-mb
	f.args = append(f.args, "--max-asset-mb", strconv.Itoa(max(minAssetLimitMB, f.assetMB)))
	return f.validate(atLeast("posts", f.posts, 1), atLeast("asset-mb", f.assetMB, 1), checkCounts("followers", f.followers))
}

func (f *appBench) run(ctx context.Context) error {
	f.target = f.application(0)
	f.table.Head = f.head("posts", strconv.Itoa(f.posts)+" per user with followers")
	if err := f.measureCounters(ctx); err != nil {
		return err
	}
	if err := f.measureFeeds(ctx); err != nil {
		return err
	}
	if err := f.measureFileTransfer(ctx); err != nil {
		return fmt.Errorf("measure file transfer: %w", err)
	}
	return f.writeReport(&f.table)
}

// measureRow records a measurement and compares it with the earlier row named against, if any. It
// builds each request by passing a unique number to next.
func (f *appBench) measureRow(ctx context.Context, name string, plan load.Plan, against string, next func(n int) request) (report.Row, error) {
	worker := sending(f.target.Target, func(connection, sent int) request { return next(connection + sent*plan.Connections) })
	return f.record(ctx, measurement{name: name, plan: plan, worker: worker, baseline: f.recorded(against, plan.Connections)})
}

// measureCounters measures increments of a single counter that all connections share. For
// comparison, it also measures entity creates and uncontended updates.
func (f *appBench) measureCounters(ctx context.Context) error {
	const entities = 1000
	if err := namedEntities("items", "name", "i").Fill(ctx, f.target, entities, nil); err != nil {
		return err
	}
	for _, connections := range f.connections {
		for _, r := range []struct {
			name, against string
			next          func(n int) request
		}{
			{"update", "", func(n int) request {
				return request{"PUT", f.target.Path("items", fmt.Sprintf("i%d", n%entities)), fmt.Sprintf(`{"number":%d}`, n)}
			}},
			{"create", "", func(int) request { return request{"POST", f.target.Path("notes"), `{"timestamp":0,"category":"x"}`} }},
			{"increment one counter", "update", func(int) request {
				return request{"POST", f.target.Path("events"), `{"timestamp":0,"counters":{"hot.hits":1}}`}
			}},
		} {
			if _, err := f.measureRow(ctx, r.name, f.plan(connections), r.against, r.next); err != nil {
				return err
			}
		}
	}
	return nil
}

// measureFeeds measures posting activities to followers and reading feeds.
func (f *appBench) measureFeeds(ctx context.Context) error {
	slices.Sort(f.followers)
	maxFollowers := f.followers[len(f.followers)-1]
	if err := namedEntities("users", "username", "reader").Fill(ctx, f.target, maxFollowers, nil); err != nil {
		return err
	}
	for _, n := range f.followers {
		author := fmt.Sprintf("star%d-", n)
		if err := namedEntities("users", "username", author).Fill(ctx, f.target, 1, nil); err != nil {
			return err
		}
		if err := follow(ctx, f.target, n, author+"0"); err != nil {
			return err
		}
		if err := f.measurePosts(ctx, n, author+"0"); err != nil {
			return err
		}
	}
	for _, page := range []int{10, 200} {
		if maxFollowers == 0 {
			break
		}
		if _, err := f.measureRow(ctx, fmt.Sprintf("read feed, %d per page", page), f.plan(16), "", func(n int) request {
			return request{"GET", f.target.Path("users", fmt.Sprintf("reader%d", n%maxFollowers), "feed") + "?limit=" + strconv.Itoa(page), ""}
		}); err != nil {
			return err
		}
	}
	return nil
}

// measurePosts posts activities sequentially over one connection and waits until they have reached
// the feeds of all followers.
func (f *appBench) measurePosts(ctx context.Context, followers int, author string) error {
	plan := load.Plan{Connections: 1, Operations: uint64(f.posts)}
	if followers == 0 {
		plan = f.plan(1)
	}
	startTime := time.Now()
	row, err := f.measureRow(ctx, fmt.Sprintf("post, %d followers", followers), plan, fmt.Sprintf("post, %d followers", f.followers[0]), func(int) request {
		return request{"POST", f.target.Path("users", author, "activities"), `{"verb":"post","content":"to everybody who follows"}`}
	})
	if err != nil || followers == 0 {
		return err
	}
	want := min(1000, f.posts)
	if err := awaitFeeds(ctx, f.target, followers, want, func(posts []activity) (bool, error) {
		return len(posts) == want && posts[want-1].Actor.Username == author, nil
	}); err != nil {
		return err
	}
	took := time.Since(startTime)
	f.note(fmt.Sprintf("posts to %d followers", followers), "all delivered in %s, %.0f feed entries/s including verification",
		took.Round(time.Millisecond), float64(row.Succeeded)*float64(followers)/took.Seconds())
	return nil
}

// measureFileTransfer measures the upload and download of a file. As a baseline, it also writes a
// local file of the same size and syncs it to disk.
func (f *appBench) measureFileTransfer(ctx context.Context) error {
	block := make([]byte, 1_000_000)
	for i := range block {
		block[i] = byte(i * i >> 7)
	}
	data := func() io.Reader {
		blocks := make([]io.Reader, f.assetMB)
		for i := range blocks {
			blocks[i] = bytes.NewReader(block)
		}
		return io.MultiReader(blocks...)
	}
	path := f.target.Path("files")
	if err := f.target.Caller(0).Call(ctx, http.MethodPost, path, []byte(`{"name":"large"}`), "", nil); err != nil {
		return err
	}
	sent, got := sha256.New(), sha256.New()
	for _, step := range []struct {
		name string
		do   func() error
	}{
		{"written to a local file and synced", func() error {
			file, err := os.Create(filepath.Join(f.scratch, "asset"))
			if err != nil {
				return err
			}
			_, err = io.Copy(file, io.TeeReader(data(), sent))
			return errors.Join(err, file.Sync(), file.Close())
		}},
		{"uploaded", func() error { return f.transfer(ctx, http.MethodPut, path+"/large", data(), io.Discard) }},
		{"downloaded", func() error { return f.transfer(ctx, http.MethodGet, path+"/large", nil, got) }},
	} {
		startTime := time.Now()
		if err := step.do(); err != nil {
			return fmt.Errorf("file could not be %s: %w", step.name, err)
		}
		text := fmt.Sprintf("%.0f MB/s", float64(f.assetMB)/time.Since(startTime).Seconds())
		if used := f.firstNodeUsage(); len(used) > 0 {
			text += fmt.Sprintf(", server resident memory afterward %d MB (peak %d MB)", used[0].ResidentBytes/1e6, used[0].PeakBytes/1e6)
		}
		f.note(fmt.Sprintf("%d MB %s", f.assetMB, step.name), "%s", text)
	}
	if !bytes.Equal(sent.Sum(nil), got.Sum(nil)) {
		return errors.New("downloaded file differs from uploaded file")
	}
	return nil
}

// transfer uploads or downloads a file and copies the response body to the given writer.
func (f *appBench) transfer(ctx context.Context, method, path string, body io.Reader, to io.Writer) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+f.target.Addr+path, body)
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+f.target.Token)
	req.Header.Set("Accept", "application/octet-stream")
	if body != nil {
		req.ContentLength = int64(f.assetMB) * 1_000_000
		req.Header.Set("Content-Type", "application/octet-stream")
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	if res.StatusCode != http.StatusOK {
		output, _ := io.ReadAll(io.LimitReader(res.Body, 500)) // A partial body is still useful in the error message.
		return errors.Join(fmt.Errorf("unexpected status %d: %s", res.StatusCode, output), res.Body.Close())
	}
	_, err = io.Copy(to, res.Body)
	return errors.Join(err, res.Body.Close())
}
