package index

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// builder adds the index entries for an entity's values to a [Set].
type builder struct {
	set        *Set
	collection *Collection
	plan       *entity.IndexPlan
	entity     *entity.Entity
	numberErr  error

	flat       flattener
	survey     survey
	omitted    []omission // hashes that identify the paths omitted from the indexes
	words      []string
	seen       map[string]struct{} // words already indexed for the current long string
	groups     []group
	parts      [entity.MaxCompositeKeys][]component
	encodedBuf []byte // storage for the encoded property values that make up composite index keys
}

// group holds the ordered index entries of one property of an entity.
type group struct {
	property entity.PropertyID
	entries  []Entry
}

// dedupThreshold is the number of words above which a string's duplicate words are removed before
// its index entries are built.
const dedupThreshold = 64

// release drops the builder's references to the caller's data and frees unusually large buffers.
func (b *builder) release() {
	b.set = nil
	b.collection = nil
	b.plan = nil
	b.entity = nil
	b.numberErr = nil
	b.flat.visitor = nil
	b.flat.skip = nil
	b.flat.intercept = nil
	b.flat.meter = nil
	b.survey.plan = nil
	if cap(b.survey.paths) > maxKeptPaths {
		b.survey = survey{}
	}
	if cap(b.omitted) > maxKeptPaths {
		b.omitted = nil
	}
	clear(b.groups)
	clear(b.words)
	if len(b.seen) > maxKeptEntries || cap(b.words) > maxKeptEntries {
		b.words, b.seen = nil, nil
	}
	clear(b.seen)
	for k, part := range &b.parts {
		clear(part)
		if cap(part) > maxKeptEntries {
			b.parts[k] = nil
		}
	}
	if cap(b.encodedBuf) > maxKeptBytes {
		b.encodedBuf = nil
	}
}

// build adds the entity's index entries to the set and sorts them. It does not add the entries that
// index the UUID or the unique properties.
func (b *builder) build() error {
	s := b.set
	if !b.plan.Indexes() {
		s.sortEntries()
		return nil
	}
	p := b.collection.Partition
	app := b.collection.App
	c := b.collection.Storage
	start := len(s.arena)
	s.arena = keys.AppendCreated(s.arena, p, app, c, b.entity.Created, b.entity.Seq)
	s.add(start, len(s.arena))
	start = len(s.arena)
	s.arena = keys.AppendModified(s.arena, p, app, c, b.entity.Modified, b.entity.Rev, b.entity.Seq)
	s.add(start, len(s.arena))

	limits := b.collection.Limits
	if limits == nil {
		limits = &defaultLimits
	}
	b.omitted = b.omitted[:0]
	b.flat.meter = b.collection.Meter
	b.flat.stopped = false
	b.flat.geoJSON = b.plan.GeoJSON
	if len(b.entity.JSON) > limits.SurveyThreshold && b.survey.run(&b.flat, b.plan, b.entity.JSON, limits) {
		b.omitted = b.survey.appendOmitted(b.omitted)
		b.markOmittedRequired()
		b.flat.skip = b.survey.isOmitted
	}
	if b.flat.stopped {
		return work.ErrExceeded
	}
	b.flat.visitor = b
	if b.collection.Changes != nil {
		b.flat.intercept = b.skipUnchanged
	}
	parseErr := b.flat.run(b.entity.JSON)
	if b.flat.stopped {
		return work.ErrExceeded
	}
	s.sortEntries()
	b.setSortFlags()
	b.addComposites()
	if b.flat.stopped {
		return work.ErrExceeded
	}
	if len(b.omitted) > 0 {
		before := len(s.entries)
		b.addOmissions()
		if !b.flat.charge(work.Of(len(s.entries)-before, priceEntry)) {
			return work.ErrExceeded
		}
		s.sortEntries()
	}
	if parseErr != nil {
		return parseErr
	}
	return b.numberErr
}

// addOmissions adds the entries that record which properties are omitted from the indexes.
func (b *builder) addOmissions() {
	s := b.set
	s.hasOmissions = true
	slices.Sort(b.omitted)
	b.omitted = slices.Compact(b.omitted)
	buckets := min(len(b.omitted), RequiredBucket+1)
	s.entries = slices.Grow(s.entries, buckets)
	s.arena = slices.Grow(s.arena, 32*buckets+len(Mark{})*len(b.omitted))
	for i := 0; i < len(b.omitted); {
		bucket := b.omitted[i].bucket()
		start := len(s.arena)
		s.arena = keys.AppendTail(keys.AppendLeftOut(s.arena, b.collection.Partition, b.collection.App, b.collection.Storage, bucket), b.entity.Seq)
		middle := len(s.arena)
		for ; i < len(b.omitted) && b.omitted[i].bucket() == bucket; i++ {
			mark := b.omitted[i].mark()
			s.arena = append(s.arena, mark[:]...)
		}
		s.add(start, middle)
	}
}

// sortEntries sorts the entries by key. If several entries have the same key, it keeps the entry
// with the smallest value.
func (s *Set) sortEntries() {
	s.sortByKey(s.entries)
	kept := 0
	for i := range s.entries {
		e := &s.entries[i]
		if kept == 0 || !bytes.Equal(s.entries[kept-1].Key, e.Key) {
			if kept < i {
				s.entries[kept] = *e
			}
			kept++
			continue
		}
		// Two entries can have the same key and value but different Text fields. Break the tie in
		// favor of the entry that was added first, so that all replicas keep the same entry.
		best := &s.entries[kept-1]
		if cmp.Or(bytes.Compare(e.Value, best.Value), cmp.Compare(e.start, best.start)) < 0 {
			*best = *e
		}
		best.repeated = true
	}
	clear(s.entries[kept:])
	s.entries = s.entries[:kept]
}

// sortByKey sorts entries by key. It sorts their positions first, because an entry is large.
func (s *Set) sortByKey(entries []Entry) {
	order := slices.Grow(s.order[:0], len(entries))[:len(entries)]
	for i := range order {
		order[i] = uint32(i)
	}
	s.sorter.Sort(order, func(i uint32) []byte { return entries[i].Key })
	// Rotate each cycle of the permutation. A position that is its own source is done.
	for first := range uint32(len(order)) {
		if order[first] == first {
			continue
		}
		displaced, to := entries[first], first
		for from := order[to]; from != first; from = order[to] {
			entries[to], order[to] = entries[from], to
			to = from
		}
		entries[to], order[to] = displaced, to
	}
	if cap(order) <= maxKeptEntries {
		s.order = order
	}
}

// propertyID returns the ID of the property at path. It returns false if the property must not be
// indexed.
func (b *builder) propertyID(path []byte) (entity.PropertyID, bool) {
	if b.numberErr != nil || !b.flat.charge(coversCost(b.plan, path)) || !b.plan.HasEntries(unsafeString(path)) {
		return 0, false
	}
	number, err := b.collection.Properties.Number(path)
	if err != nil {
		b.numberErr = err
	}
	return number, err == nil
}

// add adds an index entry by calling [Set.add], and charges its cost to the work meter. It returns
// false if the work budget is exhausted.
func (b *builder) add(start, middle int) bool {
	b.set.add(start, middle)
	return b.flat.charge(priceEntry + work.Of(len(b.set.arena)-start, priceEntryByte))
}

// Scalar implements [Visitor].
func (b *builder) Scalar(path []byte, v *entity.Value) {
	number, ok := b.propertyID(path)
	if !ok {
		return
	}
	s := b.set
	start := len(s.arena)
	s.arena = keys.AppendOrdered(s.arena, b.collection.Partition, b.collection.App, b.collection.Storage, number)
	s.arena = keys.AppendTail(keys.AppendValue(s.arena, v), b.entity.Seq)
	if !b.add(start, len(s.arena)) || v.Class != entity.StringClass {
		return
	}
	if b.flat.charge(pathsCost(len(b.plan.Words.Paths), path)) && b.plan.Words.Includes(unsafeString(path)) {
		b.addWords(number, v.String)
	}
}

// Point implements [Visitor].
func (b *builder) Point(path []byte, lat, lng float64) {
	if !b.flat.charge(pricePoint) {
		return
	}
	cell, onEarth := Cell(lat, lng)
	if !onEarth {
		return
	}
	number, ok := b.propertyID(path)
	if !ok {
		return
	}
	s := b.set
	start := len(s.arena)
	s.arena = keys.AppendCell(keys.AppendGeo(s.arena, b.collection.Partition, b.collection.App, b.collection.Storage, number), cell)
	s.arena = keys.AppendTail(s.arena, b.entity.Seq)
	middle := len(s.arena)
	s.arena = keys.AppendPoint(s.arena, lat, lng)
	b.add(start, middle)
}

func (b *builder) addWords(number entity.PropertyID, text string) {
	if b.flat.meter != nil && !b.flat.charge(wordsCost(text)) {
		return
	}
	clear(b.words) // A word beyond the new length would keep its entity in memory.
	b.words = terms(b.words[:0], text)
	if len(b.words) == 1 && len(b.words[0]) == len(text) {
		// A single-word string needs no word index entry, because its entry in the ordered index
		// serves the same purpose; see IsWord.
		return
	}
	long := len(b.words) > dedupThreshold
	if long {
		if b.seen == nil {
			b.seen = make(map[string]struct{})
		}
		clear(b.seen)
	}
	for _, word := range b.words {
		if long {
			if _, duplicate := b.seen[word]; duplicate {
				continue
			}
			b.seen[word] = struct{}{}
		}
		s := b.set
		start := len(s.arena)
		s.arena = keys.AppendWords(s.arena, b.collection.Partition, b.collection.App, b.collection.Storage, number)
		s.arena = keys.AppendTail(keys.AppendWord(s.arena, word), b.entity.Seq)
		if !b.add(start, len(s.arena)) {
			return
		}
	}
}

// flagValues holds every combination of the sort flags, each followed by the optional mark. The
// values of ordered index entries are slices of its elements.
var flagValues = [...][2]byte{
	{0, keys.RepeatMark}, {keys.FlagSmallest, keys.RepeatMark}, {keys.FlagLargest, keys.RepeatMark}, {bothFlags, keys.RepeatMark},
}

// setSortFlags flags the index entries that hold the smallest and the largest value of each
// property. Queries need the flags because they sort an entity by its smallest value in ascending
// order, and by its largest value in descending order. setSortFlags also records which properties
// the entity has.
func (b *builder) setSortFlags() {
	s := b.set
	b.groups = b.groups[:0]
	for i := 0; i < len(s.entries); {
		kind, _, property, _, ok := keys.DecodeIndex(s.entries[i].Key)
		isTimestamp := property == keys.PropCreated || property == keys.PropModified
		if !ok || kind != keys.KindOrdered || isTimestamp {
			i++
			continue
		}
		prefix, smallest := keys.SplitOrdered(s.entries[i].Key)
		end := i + 1
		largest := i
		for ; end < len(s.entries) && bytes.HasPrefix(s.entries[end].Key, prefix); end++ {
			// Consider only values of the same type as the smallest value. The first byte of an
			// encoded value identifies its type (string, number or boolean).
			if _, form := keys.SplitOrdered(s.entries[end].Key); form[0] == smallest[0] {
				largest = end
			}
		}
		for j := i; j < end; j++ {
			var flags byte
			if j == i {
				flags |= keys.FlagSmallest
			}
			if j == largest {
				flags |= keys.FlagLargest
			}
			b.setValue(&s.entries[j], flags)
		}
		b.groups = append(b.groups, group{property, s.entries[i:end]})
		s.uses = append(s.uses, PropertyUse{Property: property, MultiValued: end-i > 1})
		i = end
	}
}

// setValue sets the value of an ordered index entry.
func (b *builder) setValue(e *Entry, flags byte) {
	e.Value = flagValues[flags][:1:1]
	if e.repeated && b.plan.MarksRepeats {
		if _, form := keys.SplitOrdered(e.Key); form[0] == keys.ClassNumber {
			e.Value = flagValues[flags][:]
		}
	}
}

// component is the encoded value of one of the properties that make up a composite index entry.
type component struct {
	encoded  []byte
	flags    byte
	repeated bool // whether the value's ordered index entry has [keys.RepeatMark]
}

const bothFlags = keys.FlagSmallest | keys.FlagLargest

// addComposites adds an entry to each composite index for every combination of the entity's values
// for that index's properties. If there are more than [MaxCombinations] combinations, it instead
// records that those properties were omitted from the index.
func (b *builder) addComposites() {
	first := len(b.set.entries)
	for i := range b.plan.Composites {
		c := &b.plan.Composites[i]
		b.encodedBuf = b.encodedBuf[:0]
		combinations := 1
		for k := range c.Keys {
			clear(b.parts[k])
			b.parts[k] = b.components(b.parts[k][:0], &c.Keys[k])
			combinations *= min(len(b.parts[k]), MaxCombinations+1)
			if !b.flat.charge(priceToken + work.Of(len(b.parts[k]), priceToken) + work.Of(len(b.encodedBuf), 1)) {
				return
			}
		}
		if combinations <= MaxCombinations {
			b.combine(c)
			continue
		}
		for k := range c.Keys {
			path := []byte(c.Keys[k].Property)
			b.omitted = append(b.omitted, omissionOf(path, hashOf(path)))
		}
	}
	// The earlier entries are sorted. Of those, only search entries belong after composite keys.
	entries := b.set.entries
	if first == len(entries) {
		return
	}
	b.set.sortByKey(entries[first:])
	search := first
	for search > 0 && keys.KindOf(entries[search-1].Key) > keys.KindComposite {
		search--
	}
	if search < first { // Three reversals swap the two parts.
		slices.Reverse(entries[search:first])
		slices.Reverse(entries[first:])
		slices.Reverse(entries[search:])
	}
}

// components appends to dst the entity's values for one of the properties of a composite index.
func (b *builder) components(dst []component, key *entity.CompositeKey) []component {
	own := entity.Value{Class: entity.MissingClass}
	switch key.Property {
	case "created":
		own = entity.Value{Class: entity.NumberClass, Number: entity.Int(b.entity.Created)}
	case "modified":
		own = entity.Value{Class: entity.NumberClass, Number: entity.Int(b.entity.Modified)}
	case "uuid":
		own = entity.Value{Class: entity.StringClass, String: b.entity.ID.String()}
	default:
		if number, ok := b.collection.Properties.Known(key.Property); ok {
			i, found := slices.BinarySearchFunc(b.groups, number, func(g group, n entity.PropertyID) int { return cmp.Compare(g.property, n) })
			if found {
				for _, e := range b.groups[i].entries {
					_, form := keys.SplitOrdered(e.Key)
					dst = append(dst, component{b.withDirection(form, key.Desc), e.Value[0], len(e.Value) > 1})
				}
				return dst
			}
		}
	}
	start := len(b.encodedBuf)
	b.encodedBuf = keys.AppendValue(b.encodedBuf, &own)
	return append(dst, component{b.withDirection(b.encodedBuf[start:], key.Desc), bothFlags, false})
}

// withDirection adapts an encoded value to the given sort direction. For descending order, it
// returns a copy in which all bytes are inverted except the first, which identifies the value's
// type.
func (b *builder) withDirection(form []byte, desc bool) []byte {
	if !desc {
		return form
	}
	start := len(b.encodedBuf)
	b.encodedBuf = append(b.encodedBuf, form...)
	inverted := b.encodedBuf[start:]
	for i := 1; i < len(inverted); i++ {
		inverted[i] = ^inverted[i]
	}
	return inverted
}

// combine adds an entry to a composite index for every combination of the values of the index's
// properties.
func (b *builder) combine(c *entity.Composite) {
	var choice [entity.MaxCompositeKeys]int
	for {
		s := b.set
		start := len(s.arena)
		s.arena = keys.AppendComposite(s.arena, b.collection.Partition, b.collection.App, b.collection.Storage, c.Number)
		var flags byte
		repeated := false
		for k := range c.Keys {
			part := &b.parts[k][choice[k]]
			s.arena = append(s.arena, part.encoded...)
			flags |= part.flags << (2 * k)
			repeated = repeated || part.repeated
		}
		s.arena = keys.AppendTail(s.arena, b.entity.Seq)
		middle := len(s.arena)
		s.arena = append(s.arena, flags)
		if repeated {
			s.arena = append(s.arena, keys.RepeatMark)
		}
		s.compositeBytes += len(s.arena) - start
		if !b.add(start, middle) {
			return
		}
		k := 0
		for ; k < len(c.Keys); k++ {
			choice[k]++
			if choice[k] < len(b.parts[k]) {
				break
			}
			choice[k] = 0
		}
		if k == len(c.Keys) {
			return
		}
	}
}
