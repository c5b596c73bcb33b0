//go:build long

package repotest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/server"
)

var permissionWords = map[api.Permission]string{
	api.Anyone:       "nothing",
	api.AnyClient:    "read access",
	api.LoggedIn:     "a token",
	api.Admin:        "an admin token",
	api.ClusterToken: "the cluster token",
}

// internalMessage matches the paths that carry messages between nodes, or single steps of a command.
// No script can use them, so the reference omits them.
var internalMessage = regexp.MustCompile(
	`^/v1/(advisories|catalog|current|edges|export|import|ledger|node/infos|requests/node|signin|usage)(/|$)`)

// endpointTables lists the endpoints of the operator API, and the fields of their JSON objects.
func endpointTables(t *testing.T, node *server.Node) string {
	conditions := map[*api.Spec]string{
		api.RevokePerson.Spec:      " with `person`",
		api.TestPolicy.Spec:        " with `test`",
		api.ReplaceSigningKey.Spec: " with `replace`",
	}
	objects := jsonObjects{}
	rows := map[api.Permission][]string{}

	for _, route := range node.Routes() {
		for i, e := range route.Endpoints() {
			if i < len(route.Endpoints())-1 && conditions[e.Spec] == "" {
				t.Errorf("%s has several endpoints; add the condition that selects each", e.Pattern())
			}

			if e.Needs == api.ClusterToken && internalMessage.MatchString(e.Path) {
				continue
			}

			name, response := "`"+e.Method+" "+e.Path+"`"+conditions[e.Spec], objects.body(e.Response)
			switch {
			case e.Needs != api.ClusterToken:
				rows[e.Needs] = append(rows[e.Needs], tableRow(name, objects.request(e.Spec), response))
			case response != "bytes": // only the CLI can send the request, and it prints the JSON
				rows[e.Needs] = append(rows[e.Needs], tableRow(name, response))
			}
		}
	}

	table := func(rows []string, titles ...string) string {
		slices.SortFunc(rows, func(a, b string) int { // by path, and then by method
			return cmp.Or(cmp.Compare(strings.Fields(a)[2], strings.Fields(b)[2]), cmp.Compare(a, b))
		})
		return tableHead(titles...) + strings.Join(slices.Compact(rows), "")
	}

	text := "## Endpoints of the client port\n"
	for _, needs := range slices.Sorted(maps.Keys(rows)) {
		if needs != api.ClusterToken {
			text += "\n### Endpoints that need " + permissionWords[needs] + "\n\n" +
				table(rows[needs], "Endpoint", "Request", "Response")
		}
	}

	text += "\n## Endpoints of the internal port\n\n" + table(rows[api.ClusterToken], "Endpoint", "Response") +
		"\n## Objects\n\n" + tableHead("Object", "Fields")
	for _, name := range slices.Sorted(maps.Keys(objects)) {
		text += tableRow(name, objects[name])
	}
	return strings.TrimSpace(text)
}

// jsonObjects maps the name of each struct that has been mentioned to the list of its fields.
type jsonObjects map[string]string

func (o jsonObjects) request(e *api.Spec) string {
	if e.MaxBody > 0 || e.Request.NumField() == 0 {
		return o.body(e.Request)
	}

	var names []string
	for field := range e.Request.Fields() {
		names = append(names, field.Tag.Get("url"))
	}
	return "in the URL: " + codeList(names)
}

func (o jsonObjects) body(t reflect.Type) string {
	switch t {
	case reflect.TypeFor[api.None]():
		return "empty"
	case reflect.TypeFor[api.Stream](), reflect.TypeFor[[]byte]():
		return "bytes"
	}
	return o.value(t)
}

// value describes the JSON form of a type.
func (o jsonObjects) value(t reflect.Type) string {
	switch {
	case t.Kind() == reflect.Pointer:
		return o.value(t.Elem())
	case t == reflect.TypeFor[time.Time]():
		return "time"
	case t == reflect.TypeFor[time.Duration]():
		return "nanoseconds"
	case t == reflect.TypeFor[[]byte]():
		return "base64"
	case t == reflect.TypeFor[json.RawMessage](), t.Kind() == reflect.Interface:
		return "JSON"
	}

	// This also finds the types that have their own encoding.
	if zero, _ := json.Marshal(reflect.New(t).Interface()); bytes.HasPrefix(zero, []byte(`"`)) {
		return "string"
	}

	switch t.Kind() {
	case reflect.Bool:
		return "boolean"
	case reflect.Slice, reflect.Array:
		return o.value(t.Elem()) + "[]"
	case reflect.Map:
		return "map of " + o.value(t.Elem())
	case reflect.Struct:
		if t.Name() == "" {
			return "{" + strings.Join(o.fields(t), ", ") + "}"
		}
		name := "*" + strings.TrimPrefix(t.String(), "api.") + "*"
		if _, known := o[name]; !known {
			o[name] = "" // ends the recursion of a type that contains itself
			o[name] = strings.Join(o.fields(t), ", ")
		}
		return name
	}
	return "number"
}

// sharedObjects are the embedded structs that occur in several objects. The page lists their fields once.
var sharedObjects = []string{"api.Confirmation", "ledger.Answer", "upkeep.Garbage", "upkeep.ScrubReport"}

func (o jsonObjects) fields(t reflect.Type) (all []string) {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	for field := range t.Fields() {
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		switch {
		case field.Anonymous && name == "" && slices.Contains(sharedObjects, field.Type.String()):
			all = append(all, "the fields of "+o.value(field.Type))
		case field.Anonymous && name == "":
			all = append(all, o.fields(field.Type)...)
		case field.IsExported() && name != "-":
			text := "`" + cmp.Or(name, field.Name) + "`"
			if strings.Contains(options, "omit") {
				text += "?"
			}
			if value := o.value(field.Type); value != "string" { // the page explains this default
				text += " " + value
			}
			all = append(all, text)
		}
	}
	return all
}
