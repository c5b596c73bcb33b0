package main

import (
	"cmp"
	"encoding"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
)

// jsonKeys has lines such as "GET /status: .node.applied number". "[]" is an element of an array, and
// ".*" a value of a map.
type jsonKeys []string

// add adds the keys of a decoded value, and of its Go type. Either may be nil.
func (k *jsonKeys) add(path string, typ reflect.Type, value any) {
	for typ != nil && typ.Kind() == reflect.Pointer {
		typ = typ.Elem()
	}
	if typ != nil && isOpaque(typ) {
		if value == nil {
			value = zeroJSON(typ)
		}
		typ = nil
	}
	object, isObject := value.(map[string]any)
	list, isList := value.([]any)
	switch {
	case typ == nil && !isObject && !isList:
		if value != nil {
			*k = append(*k, path+" "+strings.Replace(reflect.TypeOf(value).Name(), "float64", "number", 1))
		}
	case typ == nil && isObject:
		for key, v := range object {
			k.add(path+"."+key, nil, v)
		}
	case typ == nil:
		for _, v := range list {
			k.add(path+"[]", nil, v)
		}
	case typ.Kind() == reflect.Struct && (isObject || value == nil):
		known := k.addFields(path, typ, object)
		for key, v := range object {
			if !slices.Contains(known, key) {
				k.add(path+"."+key, nil, v)
			}
		}
	case typ.Kind() == reflect.Map && (isObject || value == nil):
		k.add(path+".*", typ.Elem(), nil)
	case typ.Kind() == reflect.Slice && (isList || value == nil):
		if len(list) == 0 {
			list = []any{nil}
		}
		for _, v := range list {
			k.add(path+"[]", typ.Elem(), v)
		}
	}
}

// addFields adds the fields of a struct, and returns their keys. If the product printed the object,
// a missing key counts only if it is optional. So an unused type cannot hide the removal of a key.
func (k *jsonKeys) addFields(path string, typ reflect.Type, object map[string]any) (keys []string) {
	for f := range typ.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		embedded := f.Type
		if embedded.Kind() == reflect.Pointer {
			embedded = embedded.Elem()
		}
		if f.Anonymous && name == "" && embedded.Kind() == reflect.Struct {
			keys = append(keys, k.addFields(path, embedded, object)...)
			continue
		}
		name = cmp.Or(name, f.Name)
		value, printed := object[name]
		if f.IsExported() && name != "-" && (printed || object == nil || strings.Contains(options, "omit")) {
			keys = append(keys, name)
			k.add(path+"."+name, f.Type, value)
		}
	}
	return keys
}

// isOpaque reports whether the JSON of a type does not follow from its fields or elements.
func isOpaque(typ reflect.Type) bool {
	switch reflect.New(typ).Interface().(type) {
	case json.Marshaler, encoding.TextMarshaler:
		return true
	}
	kind := typ.Kind()
	return kind != reflect.Struct && kind != reflect.Map && (kind != reflect.Slice || typ.Elem().Kind() == reflect.Uint8)
}

// zeroJSON returns the decoded JSON of a type's empty value, or nil.
func zeroJSON(typ reflect.Type) (value any) {
	zero := reflect.New(typ)
	if typ.Kind() == reflect.Slice {
		zero.Elem().Set(reflect.MakeSlice(typ, 0, 0))
	}
	if text, err := json.Marshal(zero.Interface()); err != nil || json.Unmarshal(text, &value) != nil {
		return nil
	}
	return value
}
