package app

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

const (
	watchInterval = 250 * time.Millisecond
	// watchRetryDelay is the delay before a deployment is repeated although no file has changed.
	watchRetryDelay = 2 * time.Second
)

// watchedFiles maps the path of a file or directory to its fingerprint.
type watchedFiles map[string]string

// add records the current state of the paths that are not empty.
func (w watchedFiles) add(paths ...string) {
	for _, path := range paths {
		if path != "" {
			w[path] = fingerprintFiles(path)
		}
	}
}

func (w watchedFiles) changed() bool {
	for path, fingerprint := range w {
		if fingerprintFiles(path) != fingerprint {
			return true
		}
	}
	return false
}

// fingerprintFiles returns the names, sizes and modification times of the files at or below root.
// It omits npm packages and type declarations, and files that are hidden or cannot be read.
func fingerprintFiles(root string) string {
	var b strings.Builder
	root, _ = filepath.EvalSymlinks(root)
	_ = filepath.WalkDir(root, func(path string, entry fs.DirEntry, _ error) error {
		name := filepath.Base(path)
		ignored := path != root && ((name[0] == '.' && name != ".well-known") || name == "node_modules" || strings.HasSuffix(name, ".d.ts"))
		if ignored && entry.IsDir() {
			return fs.SkipDir
		}
		if info, err := os.Stat(path); err == nil && !ignored && !info.IsDir() {
			fmt.Fprintln(&b, path, info.Size(), info.ModTime().UnixNano())
		}
		return nil
	})
	return b.String()
}

// watchProject deploys the project after every change, until the command is interrupted. It calls
// before and after, which may be nil, around each attempt. before can adjust the deployment.
func (c *functionsClient) watchProject(cmd *cobra.Command, before func(*deployment, *client.Project) error, after func(*client.Project)) error {
	p := c.Project
	if p == nil {
		return cmp.Or(c.ProjectErr, client.ErrNoProject)
	}
	builtFor := "" // The site is built once for each target, because a build may contain its URL.
	c.watch(cmd, func(d *deployment, files watchedFiles) error {
		files.add(p.File(), p.Path(".env.local"), p.Path("functions"), p.Path("package.json"))
		loaded, err := client.LoadProject(p.Dir)
		if err != nil {
			return err
		}
		p = loaded
		files.add(p.FunctionsDir(), p.SiteDir())
		// addProject reports any error. The directories of an invalid file must also be watched.
		if settings, _ := projectSettings(p, c.Env, c.IsLocalProject()); settings != nil {
			files.add(settings.directories...)
		}
		if before != nil {
			if err := before(d, p); err != nil {
				return err
			}
		}
		_, missing := os.Stat(p.SiteDir())
		target := d.URL + d.AppPath("")
		if err := d.addProject(p, builtFor != target || missing != nil); err != nil {
			return err
		}
		builtFor = target
		return nil
	}, func() {
		if after != nil {
			after(p)
		}
	})
	return nil
}

// watchFunctions deploys the functions in dir after every change, until the command is interrupted.
func (c *functionsClient) watchFunctions(cmd *cobra.Command, dir string) error {
	if err := writeFunctionTypes(c.Project, dir); err != nil {
		return err
	}
	c.watch(cmd, func(d *deployment, files watchedFiles) error {
		files.add(dir)
		return d.addFunctions(c.Project, dir)
	}, func() {})
	return nil
}

// watch runs a deployment whenever one of its files changes, and prints errors and function logs.
// load must add each file to its second argument before it reads the file. watch also retries while
// the server is unavailable, and while the functions do not build, because their imports are then
// unknown.
func (c *functionsClient) watch(cmd *cobra.Command, load func(*deployment, watchedFiles) error, done func()) {
	ctx := cmd.Context()
	logs := &logFollower{fetch: c.logFetcher(""), stdout: cmd.OutOrStdout(), stderr: cmd.ErrOrStderr()}
	deployErrors, logErrors := errorPrinter{out: cmd.ErrOrStderr()}, errorPrinter{out: cmd.ErrOrStderr()}
	var files watchedFiles
	var polled, attempted time.Time
	for retry, running := true, true; running; running = waitFor(ctx, watchInterval) {
		if time.Since(polled) >= logPollInterval { // Poll first, because the first poll skips existing runs.
			logErrors.print(ctx, logs.poll(ctx))
			polled = time.Now()
		}
		if files.changed() {
			deployErrors.last = ""
		} else if !retry || time.Since(attempted) < watchRetryDelay {
			continue
		}
		d := newDeployment(cmd, c)
		d.unattended, files = true, watchedFiles{}
		err := load(d, files)
		if d.functions != nil {
			files.add(d.functions.Inputs...)
		}
		if err == nil {
			err = d.run(ctx)
		}
		deployErrors.print(ctx, err)
		done()
		retry, attempted = d.buildFailed || isUnavailable(err), time.Now()
	}
}
