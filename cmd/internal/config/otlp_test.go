package config

import (
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOTLPReadsVariablesOnlyOnRequest(t *testing.T) {
	const general = "ENDPOINT=http://a:4318 HEADERS=api-key=two%20words,b=c== "
	for _, tt := range []struct{ endpoint, variables, want string }{
		{"http://flag", general + "PROTOCOL=grpc", "{http://flag/v1/traces  map[] false 0s} <nil>"},
		{"http://flag/own", "", "{http://flag/own/v1/traces http://flag/own map[]"},
		{"env", general + "COMPRESSION=gzip TIMEOUT=500", "true 500ms} <nil>"},
		{"env", general, "http://a:4318/v1/traces  map[Api-Key:[two words] B:[c==]] false"},
		{"env", general + "TRACES_ENDPOINT=http://b/spans TRACES_HEADERS=d=e", "http://b/spans  map[D:[e]] false"},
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

func TestOTLPIsDisabledOnlyWithEnv(t *testing.T) {
	t.Setenv("OTEL_SDK_DISABLED", "TRUE")
	for endpoint, want := range map[string]bool{"env": false, "http://flag": true} {
		if c := (OTLP{Endpoint: endpoint}); c.IsOn() != want || c.validate() != nil {
			t.Errorf("%s: IsOn = %v with the error %v, want %v", endpoint, c.IsOn(), c.validate(), want)
		}
	}
}

func TestOTLPTrustsTheNamedCertificate(t *testing.T) {
	collector := httptest.NewTLSServer(http.NotFoundHandler())
	defer collector.Close()
	file := filepath.Join(t.TempDir(), "ca.pem")
	t.Setenv("OTEL_EXPORTER_OTLP_CERTIFICATE", file)

	c := OTLP{Endpoint: "env"}
	if _, err := c.TLS(); !strings.Contains(fmt.Sprint(err), "OTEL_EXPORTER_OTLP_CERTIFICATE") {
		t.Errorf("without the file: got %v, want the variable's name", err)
	}

	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: collector.Certificate().Raw})
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	config, err := c.TLS()
	if err != nil {
		t.Fatal(err)
	}
	conn, err := tls.Dial("tcp", collector.Listener.Addr().String(), config)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
}
