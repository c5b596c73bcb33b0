package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestOTLPReadsVariablesOnlyOnRequest(t *testing.T) {
	const general = "ENDPOINT=http://a:4318 HEADERS=api-key=two%20words,b=c== "
	for _, tt := range []struct{ endpoint, variables, want string }{
		{"http://flag", general + "PROTOCOL=grpc", "http://flag/v1/traces map[] <nil>"},
		{"env", general, "http://a:4318/v1/traces map[Api-Key:[two words] B:[c==]] <nil>"},
		{"env", general + "TRACES_ENDPOINT=http://b/spans TRACES_HEADERS=d=e", "http://b/spans map[D:[e]] <nil>"},
		{"env", general + "PROTOCOL=grpc", "OTEL_EXPORTER_OTLP_PROTOCOL is grpc"},
		{"env", general + "HEADERS=secret", "OTEL_EXPORTER_OTLP_HEADERS: want NAME=VALUE"},
		{"env", general + "HEADERS=a=secret%0A1", "OTEL_EXPORTER_OTLP_HEADERS: want NAME=VALUE"},
		{"env", "", "OTEL_EXPORTER_OTLP_ENDPOINT: want the URL"},
	} {
		t.Run(tt.want, func(t *testing.T) {
			const unset = "ENDPOINT= HEADERS= PROTOCOL= TRACES_ENDPOINT= TRACES_HEADERS= TRACES_PROTOCOL= "
			for variable := range strings.FieldsSeq(unset + tt.variables) {
				name, value, _ := strings.Cut(variable, "=")
				t.Setenv("OTEL_EXPORTER_OTLP_"+name, value)
			}

			c := OTLP{Endpoint: tt.endpoint}
			if got := fmt.Sprintln(c.Target()); !strings.Contains(got, tt.want) || strings.Contains(got, "secret") {
				t.Errorf("got %s", got)
			}
		})
	}
}

func TestOTLPResource(t *testing.T) {
	for _, tt := range [][3]string{
		{"", "", "map[service.instance.id:n1 service.name:modmirror service.version:1] true"},
		{"", "service.name=a%2Cb, c=d", "map[c:d service.instance.id:n1 service.name:a,b service.version:1] true"},
		{"mine", "service.name=a", "map[service.instance.id:n1 service.name:mine service.version:1] true"},
		{"", "c=d,broken", "map[service.instance.id:n1 service.name:modmirror service.version:1] false"},
	} {
		t.Setenv("OTEL_SERVICE_NAME", tt[0])
		t.Setenv("OTEL_RESOURCE_ATTRIBUTES", tt[1])
		if got := fmt.Sprint(OTLPResource("n1", "1")); got != tt[2] {
			t.Errorf("%q: got %s", tt, got)
		}
	}
}
