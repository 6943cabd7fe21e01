package validation

import "github.com/santhosh-tekuri/jsonschema/v6"

// failUnion is like [evaluator.fail] for a value that matches no branch of a union. If the value
// selects exactly one branch, it records that branch's error, which names the invalid property.
func (e *evaluator) failUnion(branches []*jsonschema.Schema, v value, describe func() jsonschema.ErrorKind) bool {
	if e.quiet > 0 {
		return false
	}
	var selected *jsonschema.Schema
	count := 0
	e.quiet++
	for _, branch := range branches {
		if e.selects(branch, v) {
			selected, count = branch, count+1
		}
	}
	e.quiet--
	if count == 1 && !e.check(selected, v, nil) {
		return false
	}
	return e.fail(describe)
}

// selects reports whether v has the type of a branch, and agrees with its constant properties.
func (e *evaluator) selects(branch *jsonschema.Schema, v value) bool {
	for s := branch; s != nil; s = s.Ref {
		if !e.charge(stepsPerVisit) || s.Bool != nil || !e.checkAnyType(s, v) {
			return false
		}
		if v[0] != tagObject {
			continue
		}
		var name, child value
		for rest := v.children(); len(rest) > 0; {
			name, child, rest = splitMember(rest)
			if !e.charge(stepsPerVisit + len(name)/bytesPerScanStep) {
				return false
			}
			sub := s.Properties[string(name.text())]
			if sub == nil {
				continue
			}
			isConstant := sub.Const != nil || (sub.Enum != nil && len(sub.Enum.Values) == 1)
			if isConstant && !e.checkAnyType(sub, child) {
				return false
			}
		}
	}
	return true
}
