//go:build e2e

package main

import (
	"fmt"
	"os"
	"syscall"
	"testing"
)

const diskFullRunbook = "docs/operations/runbooks/disk-is-full.md"

// TestDiskFullRunbook runs the runbook's commands against a server whose reserve exceeds the free
// space of the real disk.
func TestDiskFullRunbook(t *testing.T) {
	t.Parallel()
	const password = "TRELLIS_SUPERUSER_PASSWORD=correct-horse"
	data := t.TempDir()
	run := func(p *process, steps ...step) {
		runSteps(t, steps, p.url, t.TempDir(), "PATH="+binDir+":"+os.Getenv("PATH"), "TRELLIS_URL="+p.url, password)
	}
	const curl = `curl -s -o /dev/null -w '%{http_code}' -u superuser:correct-horse http://localhost:8080`
	p := launch(t, data, password, "TRELLIS_PARTITIONS=1")
	run(p, step{command: guideSetup},
		step{command: curl + `/management/orgs/acme/apps -d '{"name":"uploads"}'`, want: "200"},
		step{command: curl + `/acme/sandbox/logs -d '{"line":1}'`, want: "200"})
	if err := p.stop(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}

	var fs syscall.Statfs_t
	if err := syscall.Statfs(data, &fs); err != nil {
		t.Fatal(err)
	}
	// Free space can change by 30% in either direction without changing the accepted writes.
	reserve := (fs.Bavail * uint64(fs.Bsize) >> 20) * 14 / 10
	p = launch(t, data, password, "TRELLIS_PARTITIONS=1", fmt.Sprint("TRELLIS_MIN_FREE_MB=", reserve))
	run(p, append(parseSteps(t, diskFullRunbook, ""),
		step{command: curl + `/acme/sandbox/logs -d '{"line":2}'`, want: "503"},
		step{command: "trellis cluster purge acme/sandbox 2>&1", want: "trellis: purging acme/sandbox cannot be undone; add --yes to confirm"},
		step{command: curl + `'/management/orgs/acme/apps/sandbox?confirm_application_identifier=sandbox' -X DELETE`, want: "200"},
		step{command: "trellis cluster purge acme/sandbox --yes", want: "deleted acme/sandbox; its data is being purged"})...)
}
