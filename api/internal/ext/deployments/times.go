package deployments

import (
	"bytes"

	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// unconfirmedConversion is the violation of an entity whose times change without a confirmation.
const unconfirmedConversion = "its times must be converted to UTC with milliseconds, which discards their offsets and further digits"

// convertTimes converts the times in the items of a step, which have been migrated and validated.
// stored holds the entity of each item.
func (b *builder) convertTimes(session *validation.Session, check *schemaCheck, items []command.BuildItem, stored []entity.Entity) error {
	for i := range items {
		if err := b.convertItem(session, check, &items[i], stored[i].JSON); err != nil {
			return err
		}
		items[i].Violation = fault.Ellipsize(items[i].Violation, entity.MaxViolationText)
	}
	return nil
}

// convertItem converts the times of one item, and updates its violation if they change.
func (b *builder) convertItem(session *validation.Session, check *schemaCheck, item *command.BuildItem, text []byte) error {
	isMigrated := item.JSON != nil
	if isMigrated {
		text = item.JSON
	} else if item.Violation != "" && !item.Tolerable { // The deployment fails in any case.
		return nil
	}
	converted, err := model.ConvertTimes(nil, check.next.Times, text)
	if err != nil {
		item.Violation = fault.ClientError(err).Message
		item.Tolerable = false
		return nil
	}
	if bytes.Equal(converted, text) {
		return nil
	}
	item.JSON = converted
	reason, err := session.ValidateStored(&check.next, check.nextPaths, converted)
	if err != nil {
		return err
	}
	if isMigrated {
		item.Violation = reason
		return nil
	}
	if reason != "" {
		former, err := session.ValidateStored(&check.next, check.nextPaths, text)
		if err != nil {
			return err
		}
		if former == "" { // The schema would also reject the times of all later writes.
			item.Violation = "the schema must accept times in UTC with milliseconds: " + reason
			item.Tolerable = false
			return nil
		}
	}
	if !b.confirmed && (reason == "" || item.Violation == "") {
		item.Violation = unconfirmedConversion
		item.Tolerable = true
	}
	return nil
}
