package command

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestEveryKindHasATier(t *testing.T) {
	for kind, s := range specs {
		if s.op != nil && s.tier == 0 {
			t.Errorf("%T (kind %d) has no tier; decide whether a nearly full disk accepts it", s.op, kind)
		}
	}
	seen := map[Kind]bool{}
	for _, cmd := range samples() {
		kind := cmd.Kind()
		seen[kind] = true
		if computed := contentTier(cmd.App, cmd.Op) != 0; computed != (kind.spec().tier == tierByContent) {
			t.Errorf("%T: specs and contentTier disagree on whether the tier depends on the content", cmd.Op)
		}
	}
	for kind, s := range specs {
		if s.tier == tierByContent && !seen[Kind(kind)] {
			t.Errorf("kind %d has no sample", kind)
		}
	}
}

func TestTiers(t *testing.T) {
	const app, registry = entity.FirstApp, entity.Management
	update := func(collection, patch string) UpdateEntity {
		return UpdateEntity{Rules: Rules{Collection: collection}, Patch: []byte(patch)}
	}
	create, remove := CreateEntities{Rules: Rules{Collection: "activities"}}, DeleteEntity{}
	storeRecord := ChangeRecords{Changes: []RecordChange{{}, {Record: &entity.NamedRecord{}}}}
	for name, c := range map[string]struct {
		app  entity.AppID
		op   Op
		want Tier
	}{
		"wrapped delete":        {app, When{Op: remove}, TierRecovery},
		"wrapped update":        {app, When{Op: update("items", `{"a":1}`)}, TierOrdinary},
		"increment":             {app, When{Add: []Addend{{}}, Op: update("users", `{}`)}, TierOrdinary},
		"batch of deletes":      {app, Batch{Ops: []Op{When{Op: update("items", "")}, remove, Disconnect{}}}, TierRecovery},
		"batch with a write":    {app, Batch{Ops: []Op{remove, create}}, TierOrdinary},
		"deleting mutation":     {app, Commit{Ops: []Op{remove}}, TierRecovery},
		"writing mutation":      {app, Commit{Ops: []Op{remove, create}}, TierOrdinary},
		"scheduling mutation":   {app, Commit{Calls: []NewCall{{}}}, TierOrdinary},
		"delete, then write":    {app, Together{First: remove, Then: []Op{create}}, TierOrdinary},
		"write, then revoke":    {app, Together{First: create, Then: []Op{RevokeToken{}}}, TierOrdinary},
		"revoke, then record":   {app, Together{First: RevokeToken{}, Then: []Op{storeRecord}}, TierRecovery},
		"second factor":         {app, Together{First: storeRecord, Then: []Op{PutToken{}, RecordUses{}}}, TierSignIn},
		"administrator sign-in": {registry, Together{First: storeRecord, Then: []Op{PutToken{}}}, TierRecovery},
		"delete organization":   {registry, Together{First: DeleteOrganization{}, Then: []Op{create, update("organizations", `{}`)}}, TierRecovery},
		"new administrator":     {registry, CreateEntities{Rules: Admins()}, TierOrdinary},
		"password change":       {app, SetCredential{Credential: Credential{Value: []byte("x")}, RevokeTokens: true}, TierSignIn},
		"revoke all tokens":     {app, SetCredential{RevokeTokens: true}, TierRecovery},
		"disable user":          {app, update("users", `{"disabled":true}`), TierRecovery},
		"profile":               {app, update("users", `{"disabled":true,"name":"a"}`), TierOrdinary},
		"confirm address":       {app, update("users", `{"email":"a@example.com","confirmed":true,"activated":true}`), TierSignIn},
		"cancel job":            {app, Together{First: CancelTask{}, Then: []Op{PutJob{}, DropBlob{}}}, TierRecovery},
		"start job":             {app, PutJob{Task: &NewTask{}}, TierOrdinary},
		"revise entity":         {app, ReviseEntity{Patch: []byte(`{"a":1}`)}, TierOrdinary},
		"abort deliveries":      {app, RecordDeliveryResults{Results: []DeliveryResult{{}}}, TierRecovery},
		"store receipts":        {app, RecordDeliveryResults{Results: []DeliveryResult{{}, {Receipt: &NewEntity{}}}}, TierOrdinary},
		"large address":         {app, update("users", `{"email":"`+strings.Repeat("x", maxAccountPatch)+`"}`), TierOrdinary},
		"new user by update":    {app, UpdateEntity{Rules: Rules{Collection: "users"}, Create: &NewEntity{}}, TierOrdinary},
		"clear":                 {app, PutTask{Task: NewTask{Kind: entity.TaskClear}}, TierRecovery},
		"email":                 {app, PutTask{Task: NewTask{Kind: entity.TaskEmail}}, TierSignIn},
		"export":                {app, PutTask{Task: NewTask{Kind: entity.TaskExport}}, TierOrdinary},
		"permanent task":        {entity.NoApp, PutTask{}, TierRecovery},
		"step without effect":   {entity.NoApp, StepTask{}, TierRecovery},
		"deleting step":         {app, StepTask{Effect: ClearStep{}}, TierRecovery},
		"writing step":          {app, StepTask{Effect: ReindexStep{}}, TierOrdinary},
		"approve host":          {registry, ChangeSiteHost{Change: ApproveHost}, TierOrdinary},
		"revoke host":           {registry, ChangeSiteHost{Change: RevokeHost}, TierRecovery},
		"roll back site":        {app, RollBackSite{}, TierRecovery},
		"access mode":           {app, Configure{Before: []Op{SeedRoles{}}}, TierRecovery},
	} {
		if got := (&Command{App: c.app, Op: c.op}).Tier(); got != c.want {
			t.Errorf("%s: got tier %d, want %d", name, got, c.want)
		}
		keyed := Command{App: c.app, Idempotent: &Idempotent{}, Validated: &Validated{}, Op: c.op}
		if got := keyed.Tier(); got != min(c.want, TierRecovery) {
			t.Errorf("%s with an idempotency key: got tier %d", name, got)
		}
	}
}
