package extensions_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
	"github.com/trellisdb/trellis/storage/tables"
)

// design is one version of an application with posts in rooms. Each migration increases the version
// of the posts and renames their property fN, and one with a handler also doubles their property x.
type design struct {
	key, sequence, schema, rule bool
	onDelete                    string // action of the reference to rooms; empty if there is none
	handlers                    []bool // whether each migration has a handler
}

func (d design) collections() string {
	version := len(d.handlers)
	posts := apitest.Object{"fields": []string{"x"}, "defaults": apitest.Object{"version": version, fmt.Sprint("f", version): 1}}
	if d.key {
		posts["unique"] = [][]string{{"slug"}}
	}
	if d.sequence {
		posts["sequences"] = apitest.Object{"no": apitest.Object{}}
	}
	if d.schema {
		posts["schema"] = apitest.Object{"required": []string{fmt.Sprint("f", version)}, "properties": apitest.Object{"size": apitest.Object{"maximum": 50}}}
	}
	if d.rule {
		posts["fields"], posts["rules"] = []string{"x", "size"}, apitest.Object{"read": "size = 1"}
	}
	if d.onDelete != "" {
		posts["references"] = apitest.Object{"room": apitest.Object{"collection": "rooms", "onDelete": d.onDelete}}
	}
	text, _ := json.Marshal(apitest.Object{"posts": posts, "rooms": apitest.Object{}})
	return string(text)
}

func (d design) code() string {
	code := fmt.Sprintf("export const version = query(() => 'version %d');", len(d.handlers))
	for i, hasHandler := range d.handlers {
		text := `export const m%[2]d = migration({collection: 'posts', rename: {f%[1]d: 'f%[2]d'}, set: {version: %[2]d}});`
		if hasHandler {
			text = `export const m%[2]d = migration({collection: 'posts'}, (ctx, {f%[1]d, ...e}) => ({...e, f%[2]d: f%[1]d, version: e.version + 1, x: 2 * e.x}));`
		}
		code += fmt.Sprintf(text, i, i+1)
	}
	return code
}

// post holds the properties that the test reads.
type post struct {
	Version, X, Size, No int
	Slug, Room           string
}

// deploymentModel deploys random designs while clients write.
type deploymentModel struct {
	*movingShop
	random *rand.Rand
	active design
	room   string       // UUID of a room that is never deleted
	dead   atomic.Int32 // position of the killed node, or -1
	hosts  sync.Map     // by node name
	serial atomic.Int64
	acked  sync.Map // last acknowledged post by UUID; nil after a deletion
	risks  sync.Map // paths of the entities that violate some design
}

// slowBuilds delays the commands of builds, so that clients write between them.
type slowBuilds struct{ cluster.Proposer }

func (p slowBuilds) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if kind := cmd.Kind(); kind == command.KindBuildStep || kind == command.KindActivateDeployment {
		time.Sleep(30 * time.Millisecond)
	}
	return p.Proposer.Propose(ctx, app, cmd)
}

func (m *deploymentModel) liveNode() *apitest.World {
	return m.nodes[(int(m.dead.Load())+1+int(m.serial.Add(1))%2)%3]
}

// send sends a request until its result is known. Only a killed node may cause a retry.
func (m *deploymentModel) send(c apitest.Call) apitest.Result {
	c.Header = map[string]string{"Idempotency-Key": entity.NewID().String()}
	for range 100 {
		a, err := m.liveNode().Try(c)
		if err == nil && a.Status < 500 {
			return a
		}
		if m.dead.Load() < 0 {
			m.T.Errorf("%s %s: got %v %s without a fault", c.Method, c.Path, err, a.Text)
		}
		time.Sleep(200 * time.Millisecond)
	}
	m.T.Errorf("%s %s never succeeded", c.Method, c.Path)
	return apitest.Result{}
}

// write sends a request that is valid in every design, and returns the UUID of its entity.
func (m *deploymentModel) write(method, path string, body any) string {
	a := m.send(resttest.ShopRequest(m.AdminToken, method, path, body))
	if a.Status != 200 {
		m.T.Errorf("%s %s: got %s, want success", method, path, a.Text)
		return ""
	}
	var written struct {
		Entities []struct {
			post
			UUID string
		}
	}
	if err := json.Unmarshal([]byte(a.Text), &written); err != nil {
		m.T.Error(err)
	}
	for _, e := range written.Entities {
		if method == "DELETE" {
			m.acked.Store(e.UUID, (*post)(nil))
		} else if strings.HasPrefix(path, "/posts") {
			m.acked.Store(e.UUID, &e.post)
		}
	}
	return a.Str("entities", 0, "uuid")
}

func (m *deploymentModel) newPost() apitest.Object {
	n := m.serial.Add(1)
	return apitest.Object{"slug": fmt.Sprint("s", n), "x": n, "size": n % 3, "room": m.room}
}

// runWriter changes its own posts until stop is set.
func (m *deploymentModel) runWriter(random *rand.Rand, own []string, risky bool, stop *atomic.Bool) {
	for ; !stop.Load() && !m.T.Failed(); time.Sleep(time.Duration(random.IntN(20)) * time.Millisecond) {
		at := random.IntN(len(own))
		switch op := random.IntN(20); {
		case op < 4:
			own = append(own, m.write("POST", "/posts", m.newPost()))
		case op < 7 && len(own) > 1:
			m.write("DELETE", "/posts/"+own[at], nil)
			own = slices.Delete(own, at, at+1)
		case op < 9:
			m.send(resttest.ShopRequest(m.AdminToken, "POST", "/posts/"+own[at]+"/in/rooms/"+m.room, nil))
		case op == 9 && risky:
			m.takeRisk(random)
		default:
			m.write("PUT", "/posts/"+own[at], m.newPost())
		}
	}
}

// takeRisk makes a write that some designs reject.
func (m *deploymentModel) takeRisk(random *rand.Rand) {
	p, room := m.newPost(), m.write("POST", "/rooms", `{"floor": 1}`)
	switch p["room"] = room; random.IntN(3) {
	case 0:
		p["slug"] = "shared"
	case 1:
		p["size"] = 99
	default:
		defer m.send(resttest.ShopRequest(m.AdminToken, "DELETE", "/rooms/"+room, nil))
	}
	if a := m.send(resttest.ShopRequest(m.AdminToken, "POST", "/posts", p)); a.Status == 200 {
		m.risks.Store("/posts/"+a.Str("entities", 0, "uuid"), true)
	}
}

// snapshot checks that a replica satisfies its active settings, and has one form of data and code.
// It returns the posts by UUID.
func (m *deploymentModel) snapshot(v *storage.View) (map[string]post, error) {
	c, _, err := storage.ReadCollection(v, m.number, "posts")
	s, _, settingsErr := storage.SettingsByName(v, m.number, "posts")
	rooms, _, roomsErr := storage.ReadCollectionID(v, m.number, "rooms")
	code, _, codeErr := tables.Code.In(m.number).Get(v)
	var defaults post
	if err = cmp.Or(err, settingsErr, roomsErr, codeErr, json.Unmarshal([]byte(s.Model.Defaults), &defaults)); err != nil {
		return nil, err
	}
	if !strings.Contains(string(code), fmt.Sprintf("'version %d'", defaults.Version)) || len(s.Older) > 0 && s.HasRules() && !s.Usable("size") {
		return nil, fmt.Errorf("settings %+v do not match the code %s, or lack an index", s, code)
	}
	it, err := storage.ScanEntities(v.Streaming(), m.number, c.ID, 0, 0)
	if err != nil {
		return nil, err
	}
	defer func() { _ = it.Close() }()
	posts, seen := map[string]post{}, map[any]bool{}
	for more := it.First(); more; more = it.Next() {
		var p post
		e, err := entity.DecodeRecord(it.Value())
		if err = cmp.Or(err, json.Unmarshal(e.JSON, &p)); err != nil {
			return nil, err
		}
		room, _ := entity.ParseID(p.Room)
		_, exists, _ := storage.LocateID(v, m.number, room)
		queued, _ := tables.Cascades.In(m.number).Of(rooms).Has(v, room)
		if p.Version != defaults.Version || !strings.Contains(string(e.JSON), fmt.Sprintf(`"f%d":1`, p.Version)) || s.Schema != "" && p.Size > 50 ||
			len(s.Model.Keys) > 0 && seen[p.Slug] || p.No > 0 && seen[p.No] || len(s.Model.References) > 0 && !exists && !queued {
			return nil, fmt.Errorf("post %s violates the schema %s or the model %+v", e.JSON, s.Schema, s.Model)
		}
		posts[e.ID.String()], seen[p.Slug], seen[p.No] = p, true, true
	}
	return posts, it.Err()
}

// check checks a snapshot of the application. If final is true, no write may be in progress.
func (m *deploymentModel) check(final bool) {
	err := cluster.Read(m.T.Context(), m.liveNode().Node, m.number, func(v *storage.View) error {
		posts, err := m.snapshot(v)
		if err != nil || !final {
			return err
		}
		for id, acked := range m.acked.Range {
			got, exists := posts[id.(string)]
			want := acked.(*post)
			if want == nil != !exists {
				return fmt.Errorf("post %s is %+v, but its last acknowledged state is %+v", id, got, want)
			}
			if want == nil {
				continue
			}
			x := want.X
			for _, doubles := range m.active.handlers[want.Version:] {
				if doubles {
					x *= 2
				}
			}
			if got.X != x || got.Slug != want.Slug {
				return fmt.Errorf("post %s is %+v, want x = %d after the write %+v", id, got, x, want)
			}
		}
		report, err := verify.Partition(m.T.Context(), v)
		if len(report.Problems) > 0 {
			return fmt.Errorf("verification found %v", report.Problems)
		}
		return err
	})
	if err != nil && (final || fault.CodeOf(err) == fault.Uncaught) { // A view can be unavailable after a kill.
		m.T.Error(err)
	}
}

// nextDesign returns a random design, and whether its deployment may be confirmed. A confirmation
// would also waive violations of a new schema.
func (m *deploymentModel) nextDesign() (next design, confirm bool) {
	flip := func() bool { return m.random.IntN(2) == 0 }
	next = design{key: flip(), sequence: flip(), schema: flip(), rule: flip(), handlers: slices.Clone(m.active.handlers)}
	next.onDelete = []string{"", "restrict", "cascade"}[m.random.IntN(3)]
	for range m.random.IntN(3) {
		next.handlers = append(next.handlers, flip())
	}
	if next.schema && !m.active.schema {
		a := m.active
		next.key, next.sequence, next.rule, next.onDelete = next.key || a.key, next.sequence || a.sequence, next.rule || a.rule, cmp.Or(a.onDelete, "restrict")
		next.handlers = slices.Clone(a.handlers) // A migration needs confirmation.
		return next, false
	}
	return next, true
}

// deploy deploys a random design, disturbs the build, and reports whether a build has activated.
func (m *deploymentModel) deploy(disturb func(id any)) bool {
	next, confirm := m.nextDesign()
	list := apitest.Call{Path: resttest.ShopManagement + "/deployments", Token: m.AdminToken}
	previous := m.send(list).Get("data", 0, "id")
	var submitted sync.WaitGroup
	var returned atomic.Bool
	submitted.Go(func() {
		defer returned.Store(true)
		a := m.send(m.Deploys(fmt.Sprint("allowWidening=true&allowDestructive=", confirm), next.collections(), next.code()))
		if a.Status != 200 && a.Str("data", "state") != "failed" {
			m.T.Errorf("deploy %+v over %+v: %s", next, m.active, a.Text)
		}
	})
	defer submitted.Wait()
	for deadline := time.Now().Add(3 * time.Minute); time.Now().Before(deadline) && !m.T.Failed(); time.Sleep(25 * time.Millisecond) {
		m.check(false)
		done := returned.Load()
		d := m.send(list)
		switch id, state := d.Get("data", 0, "id"), d.Str("data", 0, "state"); {
		case id == previous && done:
			return false // The design is the active one.
		case id == previous:
		case state == "active":
			m.active = next
			return d.Get("data", 0, "progress") != nil
		case state == "failed":
			return false
		case disturb != nil && m.random.IntN(3) == 0:
			disturb(id)
			disturb = nil
		}
	}
	m.T.Errorf("deployment of %+v has not ended", next)
	return false
}

// disturbance returns a random event for a build, or nil. A cluster has at most one kill or move.
func (m *deploymentModel) disturbance(first bool) func(id any) {
	switch event := m.random.IntN(6); {
	case event == 0:
		return func(id any) {
			m.send(apitest.Call{Method: "DELETE", Path: fmt.Sprint(resttest.ShopManagement, "/deployments/", id), Token: m.AdminToken})
		}
	case event <= 2 && first:
		return func(any) {
			if leader := m.leader(m.Application().Partition); leader >= 0 {
				m.dead.Store(int32(leader))
				host, _ := m.hosts.Load(fmt.Sprint("n", leader+1))
				host.(*simtest.Host).Kill()
			}
		}
	case event == 3 && first:
		return func(any) {
			if err := proposeMove(m.T.Context(), m.Node, m.number, 3-m.Application().Partition); err != nil {
				m.T.Error(err)
			}
		}
	}
	return nil
}

// run makes three deployments, and reports whether a build has activated.
func (m *deploymentModel) run() (activated bool) {
	m.OK(m.Deploys("allowDestructive=true&allowWidening=true", m.active.collections(), m.active.code()))
	m.room = m.write("POST", "/rooms", `{"floor": 1}`)
	initial := make([]apitest.Object, 300)
	for i := range initial {
		initial[i] = m.newPost()
	}
	m.write("POST", "/posts", initial)
	for round := range 3 {
		var own []string
		for id, p := range m.acked.Range {
			if p.(*post) != nil {
				own = append(own, id.(string))
			}
		}
		var writers sync.WaitGroup
		var stop atomic.Bool
		risky := m.random.IntN(3) == 0
		for share := range slices.Chunk(own, len(own)/3+1) {
			random := rand.New(rand.NewPCG(m.random.Uint64(), 0))
			writers.Go(func() { m.runWriter(random, share, risky, &stop) })
		}
		activated = m.deploy(m.disturbance(round == 0)) || activated
		stop.Store(true)
		writers.Wait()
		m.check(true)
		for path := range m.risks.Range {
			m.send(resttest.ShopRequest(m.AdminToken, "DELETE", path.(string), nil))
		}
		m.risks.Clear()
	}
	return activated
}

// TestDeploymentsAgainstModel deploys random settings and migrations under traffic, with
// cancellations, leader kills and moves. A seed selects the designs, but not the interleaving.
func TestDeploymentsAgainstModel(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster for each seed")
	}
	t.Parallel()
	if err := resttest.CompileEngine(); err != nil {
		t.Fatal(err)
	}
	seeds, activated := testscale.Pick(6, 200), 0
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			apitest.Simulate(t, func(t *testing.T) {
				m := &deploymentModel{movingShop: new(movingShop), random: rand.New(rand.NewPCG(uint64(seed), 82))}
				m.dead.Store(-1)
				m.nodes = apitest.StartSimulatedCluster(t, 3, func(c *server.Config) {
					c.Node.Secret, c.Functions.Organizations, c.CheckPush = []byte("a secret that only the tests know"), []string{"*"}, nil
					c.Proposer = func(p cluster.Proposer) cluster.Proposer { return slowBuilds{p} }
					m.hosts.Store(c.Node.Name, c.Node.Sockets)
				}).Nodes
				w := m.nodes[0]
				w.Acme = w.NewOrg("acme")
				m.Shop = resttest.ShopIn(w)
				m.number = m.Application().Number
				if m.run() {
					activated++
				}
			})
		})
	}
	if t.Logf("%d of %d seeds activated a build", activated, seeds); 2*activated <= seeds {
		t.Error("most seeds must activate a build")
	}
}

func TestFullDiskFailsTheDeployment(t *testing.T) {
	t.Parallel()
	var free atomic.Uint64
	var s *resttest.Shop
	setFree := func(mb uint64) {
		free.Store(mb << 20)
		waittest.Until(t, "the node has measured its disk", func() bool { return s.Node.DiskSpace().Free == mb<<20 })
	}
	free.Store(1 << 40)
	copying, full := make(chan struct{}), make(chan struct{})
	s = resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.Node.Storage.FS, c.Node.SpaceInterval = storagetest.WithFreeSpace(storagetest.NewDisk(), &free), 20*time.Millisecond
		c.Proposer = func(p cluster.Proposer) cluster.Proposer {
			return afterStep{p, sync.OnceFunc(func() { close(copying); <-full })}
		}
	}}))
	s.CreateCubes(1000)
	s.AsAdmin("POST", "/cubes", `{"n": 1}`)
	s.DeployConfirmed(resttest.Evaluators + resttest.DoubleCode)
	<-copying
	setFree(s.Node.DiskSpace().Reserve>>20 - 1)
	close(full)
	if d := s.AwaitDeployment("failed"); !strings.Contains(fmt.Sprint(d["error"]), "disk") {
		t.Errorf("got %v, want an error about the disk", d)
	}
	(&apitest.Rest{T: t, Server: s.Server}).CheckConsistency() // The copy has been deleted.
	if n := s.AsAdmin("GET", "/cubes/c0", nil).Get("entities", 0, "n"); n != 1.0 {
		t.Errorf("got n = %v, want 1", n)
	}
	setFree(1 << 20)
	s.AsAdmin("POST", "/cubes", `{"n": 1}`)
}

// afterStep calls a function after each step of a build.
type afterStep struct {
	cluster.Proposer
	f func()
}

func (p afterStep) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if cmd.Kind() == command.KindBuildStep {
		defer p.f()
	}
	return p.Proposer.Propose(ctx, app, cmd)
}
