package assets

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// contentMembers lists the members of the file metadata that depend on the file's bytes.
var contentMembers = []string{"content-type", "charset", "etag", "checksum", "width", "height"}

// Try returns the error with which [Files.Finish] would reject a file of the given size and name,
// and changes nothing. The trial lacks the [contentMembers], so Try ignores a rejection that they
// might prevent. It runs neither a hook nor the steps that follow one.
func (f *Files) Try(ec *entities.Call, size int64, name string, properties []byte) error {
	c := &call{ec, f.store}
	_, err := c.writeResumed(&receivedUpload{
		form: &Form{Properties: []FormProperty{{propertiesPart, string(properties)}}},
		file: &File{Size: size}, name: document.CleanFileName(name), strict: true, isTrial: true,
	})
	rejection := fault.ClientError(err)
	if rejection == nil {
		return err
	}
	if rejection.Code == fault.PreconditionFailed { // See [command.AttachBlob.Trial].
		return nil
	}
	settings, readErr := c.CurrentSettings()
	if readErr != nil || mayDependOnContent(rejection, &settings) {
		return readErr
	}
	return err
}

// mayDependOnContent reports whether a trial may have been rejected only because it lacks the
// [contentMembers].
func mayDependOnContent(rejection *fault.Error, s *entity.Settings) bool {
	switch rejection.Code {
	case fault.Unauthorized:
		if strings.Contains(rejection.Message, `"create" rule`) {
			return namesContent(s.Rules[entity.RuleCreate].Text)
		}
		return namesContent(s.Rules[entity.RuleUpdate].Text)
	case fault.Duplicate:
		return namesContent(fmt.Sprint(s.Model.AllKeys()))
	case fault.IllegalArgument:
		if !namesContent(s.Schema) {
			return false
		}
		// A condition can make any property depend on the content.
		if rejection.Property == "" || strings.Contains(s.Schema, `"if":`) {
			return true
		}
		member, isMetadata := strings.CutPrefix(rejection.Property, command.FileMetadata)
		return isMetadata && member != ".content-length" && member != ".filename"
	}
	return false
}

// namesContent reports whether the text of a setting may refer to one of the [contentMembers].
func namesContent(setting string) bool {
	setting = strings.ToLower(setting)
	isNamed := func(name string) bool { return strings.Contains(setting, name) }
	return isNamed(command.FileMetadata) && slices.ContainsFunc(contentMembers, isNamed)
}
