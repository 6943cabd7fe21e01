package model

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

// Mask specifies the properties of a collection that a user cannot read. A nil *Mask hides nothing.
// A Mask is immutable.
type Mask struct {
	hidden  []string // case-folded names
	public  []string // case-folded names; used only if profile is set
	profile bool     // whether all properties that are not public are hidden
	self    entity.ID
}

// MaskOf returns the mask for a user or guest, or nil if the settings hide nothing. For a guest,
// user is zero.
func MaskOf(s *entity.Settings, user entity.ID) *Mask {
	if len(s.Model.Hidden) == 0 && !s.Model.HasPublic {
		return nil
	}
	return &Mask{hidden: foldAll(s.Model.Hidden), public: foldAll(s.Model.Public), profile: s.Model.HasPublic, self: user}
}

// ProfileMask returns the mask that reduces any user to a profile, given the settings of the users
// collection. If the settings list no public properties, a profile contains only the name.
func ProfileMask(s *entity.Settings) *Mask {
	k := &Mask{hidden: foldAll(s.Model.Hidden), public: foldAll(s.Model.Public), profile: true}
	if !s.Model.HasPublic {
		k.public = []string{"name"}
	}
	return k
}

// For returns the mask that applies to the entity with the given UUID. Users see more than the
// profile of their own account.
func (k *Mask) For(id entity.ID) *Mask {
	if k == nil || !k.profile {
		return k
	}
	isSelf := !k.self.IsZero() && id == k.self
	if !isSelf {
		return k
	}
	return &Mask{hidden: k.hidden}
}

// Hides reports whether the property with the given case-folded path is hidden in at least one
// entity. The result depends only on the settings.
func (k *Mask) Hides(path string) bool {
	if k == nil {
		return false
	}
	name := topLevel(path)
	return slices.Contains(k.hidden, name) || (k.profile && name != "uuid" && name != "type" && !slices.Contains(k.public, name))
}

// Check returns an Unauthorized error if the mask hides any of the given case-folded paths.
func (k *Mask) Check(paths ...string) error {
	if i := slices.IndexFunc(paths, k.Hides); i >= 0 {
		return fault.Replicated(fault.Unauthorized, "property %.100q is not visible to users", paths[i])
	}
	return nil
}

// Apply removes the hidden properties from e, and its file if the file's metadata is hidden. It
// replaces e.JSON and does not modify the bytes that e.JSON refers to.
func (k *Mask) Apply(e *entity.Entity) {
	k = k.For(e.ID)
	if k == nil {
		return
	}
	// Filtering fails only if the meter or the callback reports an error.
	e.JSON, _ = filter(nil, e.JSON, func(_ jsontext.Member, name string) (bool, error) { return !k.Hides(name), nil })
	if k.Hides(fileMetadata) {
		e.Blob = entity.ID{}
	}
	if k.profile {
		e.Created = entity.TimesWithheld
		e.HasIn = false
		e.HasOut = false
	}
}

// Cost returns the cost of [Mask.Apply] for an entity with the given properties. k must not be nil.
func (k *Mask) Cost(object []byte) (cost work.Units) {
	lookup := work.Of(len(k.hidden)+len(k.public), priceMaskName)
	for m := range jsontext.Members(object) {
		cost += memberCost(m) + lookup
	}
	return cost
}

// Key returns a string that is equal for two masks only if they hide the same properties of every
// entity.
func (k *Mask) Key() string {
	if k == nil {
		return ""
	}
	key := "hidden." + strings.Join(k.hidden, ".") // Names contain no dots.
	if k.profile {
		key += "..public." + strings.Join(k.public, ".") + ".." + k.self.String()
	}
	return key
}

// Shared returns the mask that applies to the entity with the given UUID, without the identity of
// the user. All users who see the same properties of that entity get masks with the same key.
func (k *Mask) Shared(id entity.ID) *Mask {
	k = k.For(id)
	if k == nil || !k.profile {
		return k
	}
	return &Mask{hidden: k.hidden, public: k.public, profile: true}
}
