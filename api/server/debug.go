package server

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"maps"
	"net/http"
	"runtime/pprof"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/redact"
	"github.com/trellisdb/trellis/api/internal/base/requestlog"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/storage/entity"
)

const debugBundleType = "application/gzip"

// debugFiles holds files of a support bundle, by name.
type debugFiles map[string][]byte

// nodeDebugFiles is a node's contribution to a support bundle. Nodes exchange it as JSON.
type nodeDebugFiles struct {
	Node  entity.NodeID `json:"node"`
	Files debugFiles    `json:"files"`
}

// addJSON adds a redacted report. If the report could not be read, it adds the code of err instead,
// because the other files are still useful.
func (f debugFiles) addJSON(name string, report any, err error) {
	if err == nil {
		f[name], err = redact.JSON(report)
	}
	if err != nil {
		f[name+".error"] = []byte(fault.CodeOf(err) + "\n")
	}
}

// archive returns the files as a compressed tar archive.
func (f debugFiles) archive() ([]byte, error) {
	var out bytes.Buffer
	compressed := gzip.NewWriter(&out)
	w := tar.NewWriter(compressed)
	for _, name := range slices.Sorted(maps.Keys(f)) {
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(f[name])), ModTime: time.Now().Truncate(time.Second)}); err != nil {
			return nil, err
		}
		if _, err := w.Write(f[name]); err != nil {
			return nil, err
		}
	}
	err := errors.Join(w.Close(), compressed.Close())
	return out.Bytes(), err
}

// localDebugFiles returns this node's files, in the form that [gather] requires.
func (s *Server) localDebugFiles(requestlog.Filter) []nodeDebugFiles {
	profile := func(name string, format int) []byte {
		var out bytes.Buffer
		_ = pprof.Lookup(name).WriteTo(&out, format) // Writing to a buffer never fails.
		return out.Bytes()
	}
	_, metrics := s.renderMetrics()
	files := debugFiles{
		"metrics.txt":    redact.Emails(metrics),
		"goroutines.txt": profile("goroutine", 1), // Unlike format 2, this omits the values of arguments.
		"heap.pprof":     profile("heap", 0),
		"log.txt":        s.cfg.recentLog.Bytes(),
		"settings.txt":   redact.Settings(setting.Of(&s.cfg)),
	}
	if tasks, err := s.Node.LeaderlessTasks(); err != nil || len(tasks.Partitions) > 0 {
		files.addJSON("leaderless-tasks.json", tasksOf(tasks), err)
	}
	return []nodeDebugFiles{{s.Node.ID(), files}}
}

// sendDebugBundle handles GET /system/cluster/debug.
func (s *Server) sendDebugBundle(c *route.Call) (*wire.Response, error) {
	// Authentication may have used up the request's time while waiting for a quorum. Each of the
	// following calls has its own timeout.
	ctx := c.Req.StreamContext()
	files := debugFiles{}
	status, err := s.clusterView(ctx)
	files.addJSON("cluster.json", status, err)
	tasks, err := s.Node.Tasks(ctx)
	files.addJSON("tasks.json", tasksOf(tasks), err)
	nodes, missing, err := gather(ctx, s, peerDebugPath, requestlog.Filter{}, s.localDebugFiles)
	if err != nil {
		return nil, err
	}
	taken := map[string]bool{".": true, "..": true}
	for _, n := range nodes {
		dir := n.Node.Name()
		if taken[dir] {
			dir = string(n.Node)
		}
		taken[dir] = true
		for name, content := range n.Files {
			files[dir+"/"+name] = content
		}
	}
	names := []string{}
	for _, m := range missing {
		names = append(names, m.Node)
	}
	files.addJSON("missing.json", names, nil)
	bundle, err := files.archive()
	if err != nil {
		return nil, err
	}
	resp := wire.Raw(http.StatusOK, debugBundleType, bundle)
	if len(names) > 0 {
		resp.Header(WarningHeader, "the bundle omits nodes that did not respond: "+strings.Join(names, ", "))
	}
	return resp, nil
}
