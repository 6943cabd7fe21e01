package accounts

import "testing"

func FuzzRequiredFields(f *testing.F) {
	f.Add(`{"required":["a"],"properties":{"a":{"anyOf":[{"$ref":"#/properties/a"},{"$ref":"#/properties/a"}]}}}`)
	f.Add(`{"allOf":[{"$ref":"#"},{"$ref":"#"},{"$ref":"#x"},{"$ref":"#/allOf/9"}],"required":["a",1]}`)
	f.Add(`{"required":["a"],"properties":{"a":{"type":[[],{}],"enum":[null,{}],"$anchor":[]}}}`)
	f.Fuzz(func(t *testing.T, schema string) {
		form, err := requiredFields([]byte(schema))
		if err == nil && len(form) > maxProfileFields {
			t.Errorf("form has %d fields", len(form))
		}
	})
}
