package verify

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// tableChecks maps a table to the check of its invariants, which receives a stored key and its
// decoded record. A table that has no invariants other than its encoding needs no check.
type tableChecks map[*tables.Schema]func(k []byte, e tables.Entry) error

func (c *checker) newTableChecks() tableChecks {
	const app = entity.Management // Every application has the same schemas.
	m := tableChecks{}

	onRow(m, tables.NextApp, c.nextApp)
	onRow(m, tables.Replication, c.replication)
	onTable(m, tables.Tasks, c.task)
	onTable(m, tables.Purged, c.purged)
	onGroups(m, tables.Journals, c.journal)

	onGroups(m, tables.OrgAdmins, c.orgAdmin)
	onGroups(m, tables.AdminOrgs, c.reverseOf(tables.OrgAdmins))
	onGroups(m, tables.OrgInvitees, c.orgInvitee)
	onGroups(m, tables.InviteeOrgs, c.reverseOf(tables.OrgInvitees))
	for relation, rules := range applicationLinks() {
		onGroups(m, relation, func(k []byte, org, id entity.ID, _ *string) error { return c.application(k, rules, org, id) })
	}
	onTable(m, tables.Routes, c.route)

	onTable(m, tables.AuditEvents, c.auditEvent)
	onTable(m, tables.AuditPools, c.auditPool)
	onGroups(m, tables.AuditIndex, c.auditIndex)
	onGroups(m, tables.AuditLatest, c.auditLatest)

	onGroups(m, tables.APIKeys, c.apiKey)
	onGroups(m, tables.Credentials.In(app), c.credential)
	onGroups(m, tables.Sessions.In(app), c.session)
	onTable(m, tables.SessionEpochs.In(app), c.sessionEpoch)
	onGroups(m, tables.SessionDevices.In(app), c.sessionDevice)
	onGroups(m, tables.Grants.In(app), c.grant)
	onTable(m, tables.Records.In(app), c.namedRecord)
	onGroups(m, tables.OwnedRecords.In(app), c.ownedRecord)

	onRow(m, tables.AppModel.In(app), c.appModel)
	onGroups(m, tables.Duplicates.In(app), c.duplicate)
	onGroups(m, tables.Sequences.In(app), c.sequence)
	onTable(m, tables.Teams.In(app), c.team)
	onGroups(m, tables.TeamRoles.In(app), c.role)
	onGroups(m, tables.Invitations.In(app), c.invitation)
	onGroups(m, tables.ReceivedInvitations.In(app), c.receivedInvitation)

	onRow(m, tables.Build.In(app), c.buildTask)
	for _, table := range []*tables.Schema{
		tables.BuildCommand.Schema, tables.CopySettings.Schema, tables.CopyPartial.Schema, tables.Marks.Schema,
		tables.StaleCopies.Schema, tables.MissingTargets.Schema,
	} {
		m[table] = func(k []byte, _ tables.Entry) error { return c.inBuild(k) }
	}
	onTable(m, tables.UserGrowth.In(app), c.userGrowth)

	onRow(m, tables.Bundle.In(app), c.deployment)
	m[tables.Manifest.Schema] = c.deployed
	m[tables.Code.Schema] = c.deployed
	m[tables.SourceMap.Schema] = c.deployed
	onRow(m, tables.CallQueue.In(app), c.callQueue)
	onTable(m, tables.Calls.In(app), c.call)
	onGroups(m, tables.CallOrder.In(app), c.callOrder)
	onTable(m, tables.Schedules.In(app), c.schedule)
	onTable(m, tables.Secrets.In(app), c.secret)

	onTable(m, tables.Blobs.In(app), c.blob)
	onRow(m, tables.Site.In(app), c.site)
	onRow(m, tables.SiteHostsHead, c.siteHostsHead)

	onTable(m, tables.Uploads.In(app), c.upload)
	onTable(m, tables.UploadOrder.In(app), c.uploadOrder)
	onGroups(m, tables.ClientUploads.In(app), c.clientUpload)
	onGroups(m, tables.UploadParts.In(app), c.uploadPart)

	onTable(m, tables.UserUsage.In(app), c.userUsage)
	onTable(m, tables.Reservations.In(app), c.reservation)
	onTable(m, tables.UserReservations.In(app), c.userReservation)
	onTable(m, tables.Creators.In(app), c.creator)
	onTable(m, tables.ConnectionCreators.In(app), c.connectionCreator)

	onRow(m, tables.JobCount.In(app), c.jobCount)
	onGroups(m, tables.JobFiles.In(app), c.jobFile)
	onGroups(m, tables.JobErrors.In(app), c.jobError)

	onTable(m, tables.DeliveryStats.In(app), c.deliveryStats)
	onGroups(m, tables.Deliveries.In(app), c.delivery)

	onTable(m, tables.ResponseShards.In(app), c.responseShard)
	onGroups(m, tables.ResponseRefs.In(app), c.responseRef)
	onGroups(m, tables.Responses.In(app), c.response)
	return m
}

func onRow[V any](m tableChecks, t tables.Row[V], check func([]byte, *V) error) {
	m[t.Schema] = func(k []byte, e tables.Entry) error { return check(k, e.Value.(*V)) }
}

func onTable[K, V any](m tableChecks, t tables.Table[K, V], check func([]byte, K, *V) error) {
	m[t.Schema] = func(k []byte, e tables.Entry) error { return check(k, *e.Key.(*K), e.Value.(*V)) }
}

func onGroups[G, K, V any](m tableChecks, t tables.Groups[G, K, V], check func([]byte, G, K, *V) error) {
	m[t.Schema] = func(k []byte, e tables.Entry) error { return check(k, *e.Group.(*G), *e.Key.(*K), e.Value.(*V)) }
}

// tableRecord checks the encoding of a table's record, and then the table's invariants.
func (c *checker) tableRecord(table *tables.Schema, k, v []byte) error {
	e, err := table.Decode(k, v)
	if err != nil {
		c.problem(k, "%v", err)
	} else if check := c.checks[table]; check != nil {
		return check(k, e)
	}
	return nil
}
