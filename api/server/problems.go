package server

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file derives the verdict and the problems of a [ClusterView] from its other fields. The
// command line and the portal only display the result.

// Problem describes a condition of the cluster, and what an operator should do about it.
type Problem struct {
	Severity   string   `json:"severity" enum:"critical,warning,advice,note" doc:"critical makes the cluster unavailable, and warning makes it degraded"`
	Kind       string   `json:"kind" doc:"short label, such as disk full"`
	Text       string   `json:"text"`
	NextStep   string   `json:"nextStep,omitempty"`
	Partitions []uint32 `json:"partitions,omitempty" doc:"partitions that the text names"`
}

// These are the severities of a [Problem].
const (
	critical = "critical" // some requests fail
	warning  = "warning"  // requests succeed, but the cluster is impaired
	advice   = "advice"
	note     = "note"
)

const (
	seeRepair = "see docs/operations/runbooks/repair-a-partition.md"
	seeClocks = "see docs/operations/troubleshooting.md#wrong-clocks"

	// These are replaced in a next step with the first partition of its problem, and with all of them.
	partitionPlaceholder  = "{partition}"
	partitionsPlaceholder = "{partitions}"

	// clockDriftMillis is far above the error of the measurement, and far below entity.MaxClockSkew.
	clockDriftMillis = 5000
	// cpuShortageMillis is the scheduling delay from which a node counts as short of CPU time.
	cpuShortageMillis = 50
)

// diagnosis collects the problems of a view. Problems of equal severity keep their order.
type diagnosis struct {
	view     *ClusterView
	members  []NodeView // nodes that have not been removed
	now      time.Time
	problems []Problem
}

// diagnose sets the view's verdict, summary and problems. hasSpareKey reports whether this node is
// configured with a second encryption key or cluster secret.
func (v *ClusterView) diagnose(now time.Time, hasSpareKey bool) {
	if len(v.Partitions) == 0 {
		v.Verdict = "unavailable"
		v.Summary = "this node has not received the cluster's partitions yet"
		return
	}
	d := &diagnosis{view: v, now: now}
	d.members = slices.DeleteFunc(slices.Clone(v.Nodes), func(n NodeView) bool { return n.State == entity.Removed.String() })
	d.checkMissingNodes()
	d.checkNodes()
	d.checkLinks()
	for i := range v.Partitions {
		d.checkAvailability(&v.Partitions[i])
		d.checkReplicas(&v.Partitions[i])
	}
	d.checkRedundancy()
	d.checkCPU()
	d.checkLoad()
	d.checkArchive()
	d.checkKeys(hasSpareKey)
	d.checkOpenApplications()
	d.noteVerification()
	if v.Paused {
		d.add(warning, "paused", "the cluster was restored, so it sends no webhooks, emails or notifications, runs no queued function calls, and deletes no objects",
			`if the original cluster is permanently down or uses another bucket for files, run "trellis cluster resume"`)
	}

	for i := range d.problems {
		if p := &d.problems[i]; len(p.Partitions) > 0 {
			p.Text = formatPartitions(p.Partitions) + " " + p.Text
			p.NextStep = strings.ReplaceAll(p.NextStep, partitionPlaceholder, fmt.Sprint(p.Partitions[0]))
			p.NextStep = strings.ReplaceAll(p.NextStep, partitionsPlaceholder, strings.Trim(fmt.Sprint(p.Partitions), "[]"))
		}
	}
	order := []string{critical, warning, advice, note}
	slices.SortStableFunc(d.problems, func(a, b Problem) int { return slices.Index(order, a.Severity) - slices.Index(order, b.Severity) })
	v.Verdict = d.verdict()
	v.Summary = d.summary()
	v.Problems = d.problems
}

func (d *diagnosis) add(severity, kind, text, nextStep string) {
	d.problems = append(d.problems, Problem{Severity: severity, Kind: kind, Text: text, NextStep: nextStep})
}

// addFor adds a problem of partition p, or adds p to an equal problem of other partitions. The text
// continues a sentence that starts with the list of partitions.
func (d *diagnosis) addFor(p *PartitionView, severity, kind, text, nextStep string) {
	i := slices.IndexFunc(d.problems, func(o Problem) bool { return o.Kind == kind && o.Text == text && o.NextStep == nextStep })
	if i < 0 {
		i = len(d.problems)
		d.add(severity, kind, text, nextStep)
	}
	d.problems[i].Partitions = append(d.problems[i].Partitions, p.Partition)
}

func (d *diagnosis) has(severity string) bool {
	return slices.ContainsFunc(d.problems, func(p Problem) bool { return p.Severity == severity })
}

// verdict returns the verdict for the problems that have been added so far.
func (d *diagnosis) verdict() string {
	switch {
	case d.has(critical):
		return "unavailable"
	case d.has(warning):
		return "degraded"
	}
	return "healthy"
}

func (d *diagnosis) summary() string {
	ready := 0
	led := 0
	tolerated := len(d.members)
	for _, n := range d.members {
		if n.Ready {
			ready++
		}
	}
	for _, p := range d.view.Partitions {
		if p.Leader != "" {
			led++
		}
		if !p.Pending {
			tolerated = min(tolerated, p.Survives)
		}
	}
	tolerance := fmt.Sprintf("can survive %d node failures", tolerated)
	switch tolerated {
	case 0:
		tolerance = "no redundancy"
	case 1:
		tolerance = "can survive 1 node failure"
	}
	return fmt.Sprintf("%d of %d nodes ready, %d of %d partitions with a leader, %s", ready, len(d.members), led, len(d.view.Partitions), tolerance)
}

// name returns the name of a member, or its ID if commands would not accept the name.
func (d *diagnosis) name(id string) string {
	name := entity.NodeID(id).Name()
	if slices.ContainsFunc(d.members, func(n NodeView) bool { return n.Name == name && n.ID != id }) {
		return id
	}
	return name
}

// rejection returns the reason why a node's data directory is rejected, or "".
func (d *diagnosis) rejection(n *NodeView) string {
	switch n.DiskFault {
	case node.RolledBack:
		return "it is an old copy"
	case node.OtherCluster:
		return "it belongs to another cluster, so the node has probably lost its disk"
	case node.Corrupt:
		return "its replica of partition 0 is corrupt, or differs from the others"
	}
	if slices.ContainsFunc(d.view.Partitions[entity.System].Replicas, func(r ReplicaView) bool { return r.Node == n.ID && r.Rejected }) {
		return "its replica of partition 0 differs from the others"
	}
	return ""
}

func (d *diagnosis) checkMissingNodes() {
	for _, n := range d.view.Nodes {
		if n.DiskFault == node.RepairedSeparately {
			d.add(critical, "split cluster", "removed node "+n.ID+" belongs to a part of this cluster that was repaired separately, and accepts its own writes",
				"stop the nodes of one part; to read their data, see docs/operations/runbooks/replace-a-data-directory.md")
		}
	}
	var down, unresponsive []string
	for _, n := range d.members {
		name := d.name(n.ID)
		switch reason := d.rejection(&n); {
		case reason != "":
			d.add(warning, "rejected disk", fmt.Sprintf("the data directory of %s is rejected (%s)", name, reason),
				"keep the directory, and follow docs/operations/runbooks/replace-a-data-directory.md to let the node rejoin with an empty one")
		case !slices.Contains(d.view.Missing, n.ID):
		case n.Alive:
			unresponsive = append(unresponsive, name)
		case n.DownSince != 0:
			down = append(down, fmt.Sprintf("%s (down for %v)", name, d.since(n.DownSince)))
		default:
			down = append(down, name)
		}
	}
	if len(down) > 0 {
		d.add(warning, "missing nodes", "no contact with "+formatList(down),
			"start each node, and read its log if it exits; if it is running, check the network, and request its status too; "+
				"if it is permanently lost, see docs/operations/nodes.md#replace-a-failed-node")
	}
	if len(unresponsive) > 0 {
		d.add(warning, "unresponsive nodes", "gossip has recently reached "+formatList(unresponsive)+", but the cluster port does not respond to this node",
			"repeat the command in 30 seconds, because a node that has just died also appears this way; "+
				"then check the node's CPU limit and the firewalls; see docs/operations/troubleshooting.md#broken-links-between-nodes")
	}
}

// checkNodes adds the problems that responding nodes report about themselves.
func (d *diagnosis) checkNodes() {
	var slow, disagreeing, drifting []string
	notReady := map[string][]string{} // names by reason
	for _, n := range d.members {
		name := d.name(n.ID)
		if n.SlowDisk {
			slow = append(slow, fmt.Sprintf("%.0f ms on %s", n.DiskLatency, name))
		}
		if n.DiskFull {
			d.add(warning, "disk full", fmt.Sprintf("%s is below its reserve; accepted writes: %s", name, cmp.Or(n.AcceptedWrites, "unknown")),
				"add disk space or delete data; see docs/operations/runbooks/disk-is-full.md")
		}
		switch {
		case n.clocksDisagree:
			disagreeing = append(disagreeing, name)
		case n.ClockProblem != "":
			d.add(warning, "wrong clock", name+": "+n.ClockProblem, "check the node's time synchronization; no restart is needed; "+seeClocks)
		case n.ClockOffset != nil && max(*n.ClockOffset, -*n.ClockOffset) >= clockDriftMillis:
			drifting = append(drifting, fmt.Sprintf("%s (%+d s)", name, *n.ClockOffset/1000))
		}
		// No node is ready while the system partition has no leader.
		if n.NotReady != "" && (n.ClockProblem == "" || n.clocksDisagree) && d.rejection(&n) == "" && d.view.Partitions[entity.System].Leader != "" {
			notReady[n.NotReady] = append(notReady[n.NotReady], name)
		}
		switch {
		case n.State != entity.Draining.String():
		case n.Replicas > 1:
			d.add(note, "draining", name+" is giving up its replicas", "wait until it is drained")
		default:
			d.add(note, "drained", name+" has only partition 0", fmt.Sprintf(`run "trellis cluster remove %s"`, name))
		}
	}
	if len(slow) > 0 {
		d.add(warning, "slow disk", "a sync takes "+formatList(slow),
			"check the disk's health, its I/O limits and other programs that use it; if it stays slow, see docs/operations/nodes.md#replace-a-node")
	}
	if len(disagreeing) > 0 {
		d.add(warning, "wrong clock", "no majority of the clocks agree within a minute, so background tasks are suspended on "+formatList(disagreeing),
			"synchronize the clocks; no restart is needed; "+seeClocks)
	}
	if len(drifting) > 0 {
		d.add(advice, "clock drift", "the time differs on "+formatList(drifting), "check the time synchronization before the difference reaches a minute; "+seeClocks)
	}
	for _, reason := range slices.Sorted(maps.Keys(notReady)) {
		d.add(warning, "not ready", formatList(notReady[reason])+": "+reason, "wait if the node is starting or stopping; otherwise read its log, and see docs/operations/troubleshooting.md")
	}
}

// checkLinks omits the links to missing nodes, which checkMissingNodes reports.
func (d *diagnosis) checkLinks() {
	var links []string
	for _, link := range d.view.Unreachable {
		if !slices.Contains(d.view.Missing, link.To) {
			links = append(links, d.name(link.From)+" cannot reach "+d.name(link.To))
		}
	}
	if len(links) > 0 {
		d.add(warning, "broken link", formatList(links), "check the firewalls and routes of the cluster port; see docs/operations/troubleshooting.md#broken-links-between-nodes")
	}
}

// checkAvailability reports why partition p cannot serve requests, if it cannot.
func (d *diagnosis) checkAvailability(p *PartitionView) {
	var missing, removed, failed, full, voters int
	hasData := false
	for _, r := range p.Replicas {
		hasData = hasData || (r.Applied != nil && *r.Applied > 0 && r.Corrupt == "") || (r.Failure != nil && !r.Failure.HasBadData())
		if r.isNonvoter {
			continue
		}
		voters++
		switch {
		case slices.Contains(d.view.Missing, r.Node):
			missing++
		case !slices.ContainsFunc(d.members, func(n NodeView) bool { return n.ID == r.Node }):
			removed++
		case r.Failure != nil:
			failed++
		case slices.ContainsFunc(d.members, func(n NodeView) bool { return n.ID == r.Node && n.DiskFull }):
			full++
		}
	}
	repair := `run "trellis cluster repair ` + partitionsPlaceholder + `", which only prints a plan; ` + seeRepair
	if d.view.Partitions[entity.System].Leader == "" {
		repair = `run "trellis cluster repair 0", which only prints a plan, and then this command again; ` + seeRepair
	}
	switch {
	case p.Repairing:
		d.addFor(p, critical, "repair in progress", "will be available when the repair has finished", "wait; if it does not finish, "+seeRepair)
	case p.Leader != "" && full > 0 && 2*(voters-missing-removed-failed-full) <= voters:
		d.addFor(p, critical, "writes rejected", "cannot accept most writes, because no majority has disk space", "see docs/operations/runbooks/disk-is-full.md")
	case p.Pending && failed == 0:
		d.addFor(p, note, "pending", "cannot receive applications without a first leader and, if logs are archived, a timeline", "if this lasts, see docs/operations/nodes.md#add-partitions")
	case p.Leader != "":
	case missing > 0:
		d.addFor(p, critical, "no leader", "cannot serve requests, because nodes are missing", "start the missing nodes; if they are lost, "+repair)
	case !hasData && removed+failed > 0:
		d.addFor(p, critical, "no leader", "cannot serve requests, because no usable replica was found",
			`for each, run "trellis restore --partition `+partitionPlaceholder+` --from STORE" with the value of backup-to, which only prints a plan; `+seeRepair)
	case failed > 0:
		d.addFor(p, critical, "no leader", "cannot serve requests, because replicas have failed", repair)
	case removed > 0:
		d.addFor(p, critical, "no leader", "cannot serve requests, because nodes with replicas were removed", repair)
	default:
		d.addFor(p, critical, "no leader", "cannot serve requests, although all nodes with replicas respond",
			"wait a few seconds for an election, and fix any problem with links, disks or CPU time; if that does not help, "+seeRepair)
	}
}

// checkReplicas reports the replicas of partition p that have failed, differ or are stalled.
func (d *diagnosis) checkReplicas(p *PartitionView) {
	failed := map[string][]string{} // names by cause
	for _, r := range p.Replicas {
		switch {
		case r.Failure != nil:
			failed[r.Failure.Describe()] = append(failed[r.Failure.Describe()], d.name(r.Node))
		case r.Corrupt != "":
			d.addFor(p, warning, "corrupt file", fmt.Sprintf("on %s: %s", d.name(r.Node), r.Corrupt), "check the node's disk, and "+seeRepair)
		case r.Role == "leader" && r.SlowApply > 0:
			d.addFor(p, warning, "slow apply", "cannot complete writes until a log entry has been applied", "wait; see docs/operations/troubleshooting.md#slow-applies")
		}
	}
	nextStep := seeRepair
	if p.Leader != "" {
		nextStep = "wait until the cluster has replaced the replica; if it fails again, " + seeRepair
	} else if slices.ContainsFunc(p.Replicas, func(r ReplicaView) bool { return r.Failure != nil && r.Failure.Crashes > 0 }) {
		nextStep = "to retry the entry, restart the nodes with more memory and a higher --entry-retries; to discard it, " + seeRepair
	}
	for _, cause := range slices.Sorted(maps.Keys(failed)) {
		d.addFor(p, warning, "failed replica", fmt.Sprintf("on %s: %s", formatList(failed[cause]), cause), nextStep)
	}
	if p.Verification != nil && p.Verification.NoMajority {
		d.addFor(p, warning, "replicas differ", "may return wrong data, because no majority of the replicas agree",
			`choose the copy to keep, and run "trellis cluster repair `+partitionPlaceholder+` --keep NODE"; `+seeRepair)
	}
}

// checkRedundancy must run after the checks of nodes and replicas, because it omits the losses of
// redundancy that their problems explain.
func (d *diagnosis) checkRedundancy() {
	isExplained := slices.ContainsFunc(d.problems, func(p Problem) bool { return p.Severity == critical || p.Severity == warning })
	active, names := 0, map[string]bool{}
	for _, n := range d.view.Nodes {
		names[n.Name] = true
		if n.State == entity.Active.String() {
			active++
		}
	}
	for i := range d.view.Partitions {
		p := &d.view.Partitions[i]
		if !isExplained && !p.Pending && p.Survives < (min(active, d.view.Replicas)-1)/2 {
			d.addFor(p, warning, "reduced redundancy", "can survive fewer node failures than usual, because replicas are catching up or moving",
				"stop no node until this ends; if the lag does not shrink, check the free disk space and the log of the replica's node")
		}
	}
	const addNodes = "add nodes until there are at least three; see docs/operations/nodes.md#add-a-node"
	switch {
	case len(d.members) < 3 && len(names) >= 3:
		d.add(warning, "too few nodes", "nodes have been removed, so the failure of any node now stops the cluster", addNodes)
	case len(d.members) < 3:
		d.add(note, "too few nodes", "with fewer than three nodes, the failure of any node stops the cluster", "to survive a failure, "+addNodes)
	}
	switch {
	case len(d.view.CriticalZones) > 0:
		d.add(warning, "no zone redundancy", fmt.Sprintf("a partition has no majority without any one of the zones %q", d.view.CriticalZones),
			"see docs/operations/runbooks/zone-loss-would-stop-a-partition.md")
	case d.view.SurvivesZoneLoss != nil:
		d.add(note, "zone fault tolerance", "every partition can survive the loss of any one zone", "")
	}
}

// checkCPU must run after the checks of nodes and partitions. A shortage is only advice while they
// find nothing, because a busy cluster can work correctly.
func (d *diagnosis) checkCPU() {
	var delays []string
	for _, n := range d.members {
		if n.SchedulingDelay >= cpuShortageMillis {
			delays = append(delays, fmt.Sprintf("%.0f ms on %s", n.SchedulingDelay, d.name(n.ID)))
		}
	}
	severity := advice
	if d.has(critical) || d.has(warning) {
		severity = warning
	}
	if len(delays) > 0 {
		d.add(severity, "short of CPU time", "work often waits for a CPU ("+formatList(delays)+"), which slows down requests, elections and recovery",
			"give each node at least one core, or reduce the load; a restart does not help; see docs/limits.md#cpu-time and docs/operations/runbooks/tenant-overloads-the-cluster.md")
	}
}

func (d *diagnosis) checkLoad() {
	var saturated []string
	for i := range d.view.Partitions {
		p := &d.view.Partitions[i]
		if p.Saturated {
			text := fmt.Sprintf("partition %d is %.0f%% utilized", p.Partition, 100*p.Utilization)
			separator := " by"
			for _, a := range p.Heaviest {
				text += fmt.Sprintf("%s %s (%.0f%%)", separator, a.Application, 100*a.Share)
				separator = ","
			}
			saturated = append(saturated, text)
		}
		if 2*p.FileBytes > p.Bytes {
			d.addFor(p, advice, "replicated files", "would shrink by more than half without files, which enlarge every replica, snapshot and backup",
				`restart every node with --asset-store s3, and then run "trellis cluster move-files"; see docs/operations/s3.md#move-existing-files-to-s3`)
		}
		if p.DedicatedTo != "" {
			d.addFor(p, note, "dedicated", "is dedicated to "+p.DedicatedTo, "")
		}
	}
	if len(saturated) > 0 {
		d.add(advice, "saturated", strings.Join(saturated, "; "), `move an application with "trellis cluster move", or limit its rate; see docs/operations/nodes.md#scale-out`)
	}
}

// checkArchive adds nothing if no leader archives logs.
func (d *diagnosis) checkArchive() {
	var reported, working int
	var lag time.Duration
	var firstError string // The errors of one outage differ, because they contain object names.
	for i := range d.view.Partitions {
		p := &d.view.Partitions[i]
		if p.Archive == nil {
			continue
		}
		reported++
		lag = max(lag, time.Duration(p.Archive.Lag)*time.Millisecond)
		if p.Archive.Error != "" {
			firstError = cmp.Or(firstError, p.Archive.Error)
			d.addFor(p, warning, "log archiving is failing", "cannot be archived: "+firstError,
				"repair the store or its credentials; see docs/operations/backup.md#when-the-store-is-unavailable")
		} else if p.Archive.Timeline != "" {
			working++
		}
	}
	state := "no unarchived writes"
	if lag > 0 {
		state = fmt.Sprintf("oldest unarchived write is %s old", max(lag.Round(time.Second), time.Second))
	}
	if reported > 0 {
		d.add(note, "log archive", fmt.Sprintf("%d of %d partitions, %s", working, len(d.view.Partitions), state), "")
	}
}

// checkKeys adds nothing unless a key rotation is in progress or has failed.
func (d *diagnosis) checkKeys(hasSpareKey bool) {
	const seeRunbook = "see docs/operations/runbooks/key-rotation-is-incomplete.md"
	names := map[string][]string{} // by key ID
	for _, n := range d.members {
		if n.KeyID != "" {
			names[n.KeyID] = append(names[n.KeyID], d.name(n.ID))
		}
	}
	keys := ""
	for _, id := range slices.Sorted(maps.Keys(names)) {
		keys += fmt.Sprintf("; encrypting with key %s: %s", id, formatList(names[id]))
	}
	switch {
	case d.view.ResealError != "":
		d.add(warning, "key rotation", "resealed: false ("+d.view.ResealError+")"+keys, "remove no key, and "+seeRunbook)
	case !hasSpareKey && len(names) < 2:
	case d.view.Resealed:
		d.add(note, "key rotation", "resealed: true (no stored secret needs another key)"+keys,
			"if this is the new key, remove the old one; see docs/operations/cluster.md#rotate-the-encryption-key")
	default:
		d.add(note, "key rotation", "resealed: false ("+d.view.ResealPending+")"+keys, "keep the old key; if this lasts, "+seeRunbook)
	}
}

func (d *diagnosis) noteVerification() {
	var times []int64
	var mismatches uint64
	for _, p := range d.view.Partitions {
		if p.Verification == nil {
			continue
		}
		mismatches += p.Verification.Mismatches
		if p.Verification.Complete && !p.Verification.NoMajority {
			times = append(times, p.Verification.Time)
		}
	}
	if len(times) > 0 {
		d.add(note, "verified", fmt.Sprintf("%d of %d partitions in the last %s; comparisons with a mismatch so far: %d",
			len(times), len(d.view.Partitions), d.since(slices.Min(times)), mismatches), "")
	}
}

// since returns the time that has elapsed since ms, a Unix time in milliseconds.
func (d *diagnosis) since(ms int64) time.Duration {
	return max(0, d.now.Sub(time.UnixMilli(ms)).Round(time.Second))
}

// formatList joins items as in "a, b and c". items must not be empty.
func formatList(items []string) string {
	last := len(items) - 1
	if last == 0 {
		return items[0]
	}
	return strings.Join(items[:last], ", ") + " and " + items[last]
}

// formatPartitions formats ascending numbers as in "partitions 1, 2 and 5 to 8".
func formatPartitions(numbers []uint32) string {
	if len(numbers) == 1 {
		return fmt.Sprint("partition ", numbers[0])
	}
	var items []string
	for i := 0; i < len(numbers); i++ {
		end := i
		for end+1 < len(numbers) && numbers[end+1] == numbers[end]+1 {
			end++
		}
		item := strconv.Itoa(int(numbers[i]))
		if end-i >= 2 {
			item = fmt.Sprint(item, " to ", numbers[end])
			i = end
		}
		items = append(items, item)
	}
	return "partitions " + formatList(items)
}
