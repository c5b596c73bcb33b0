package chart

import (
	"context"
	"fmt"
	"path"
	"reflect"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"helm.sh/helm/v4/pkg/chart/common"
	"helm.sh/helm/v4/pkg/chart/common/util"
	helm "helm.sh/helm/v4/pkg/chart/v2"
	"helm.sh/helm/v4/pkg/chart/v2/loader"
	"helm.sh/helm/v4/pkg/engine"
	apps "k8s.io/api/apps/v1"
	batch "k8s.io/api/batch/v1"
	core "k8s.io/api/core/v1"
	networking "k8s.io/api/networking/v1"
	policy "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/dynamic"
	gateway "sigs.k8s.io/gateway-api/apis/v1"
)

const chartDir = "../../../deploy/helm"

// objects are the contents of a namespace, by "Kind/name".
type objects map[string]runtime.Object

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func get[T any](t *testing.T, o objects, name string) *T {
	t.Helper()
	key := reflect.TypeFor[T]().Name() + "/" + name
	v, ok := any(o[key]).(*T)
	if !ok {
		t.Fatalf("there is no %s", key)
	}
	return v
}

// cronPod returns the pod of the backup or the drill.
func cronPod(t *testing.T, o objects, task string) core.PodTemplateSpec {
	t.Helper()
	return get[batch.CronJob](t, o, "modmirror-"+task).Spec.JobTemplate.Spec.Template
}

// render returns the objects of a release named modmirror. The chart's lookups find the installed objects.
func render(t *testing.T, values string, installed objects) objects {
	t.Helper()
	files, err := renderFiles("modmirror", values, installed)
	check(t, err)
	return decode(t, files)
}

func renderFiles(release, values string, installed objects, apis ...string) (map[string]string, error) {
	chart, err := loader.Load(chartDir)
	if err != nil {
		return nil, err
	}
	return renderChart(chart, release, values, installed, apis...)
}

// renderBelowParent is like render, with the chart as a dependency of another one.
func renderBelowParent(t *testing.T, values string, installed objects) objects {
	t.Helper()
	chart, err := loader.Load(chartDir)
	check(t, err)
	parent := &helm.Chart{Metadata: &helm.Metadata{Name: "parent"}}
	parent.AddDependency(chart)

	files, err := renderChart(parent, "modmirror", strings.ReplaceAll("modmirror:\n"+values, "\n", "\n  "), installed)
	check(t, err)
	return decode(t, files)
}

func renderChart(chart *helm.Chart, release, values string, installed objects, apis ...string) (map[string]string, error) {
	v, err := loader.LoadValues(strings.NewReader(values))
	if err != nil {
		return nil, err
	}
	capabilities := &common.Capabilities{APIVersions: apis}
	all, err := util.ToRenderValues(chart, v, common.ReleaseOptions{Name: release, Namespace: "build"}, capabilities)
	if err != nil {
		return nil, err
	}
	return engine.RenderWithClientProvider(chart, all, installed)
}

// decode fails the test for unknown, duplicate and mistyped fields.
func decode(t *testing.T, files map[string]string) objects {
	t.Helper()
	scheme := runtime.NewScheme()
	groups := runtime.NewSchemeBuilder(apps.AddToScheme, batch.AddToScheme, core.AddToScheme, networking.AddToScheme, policy.AddToScheme, gateway.Install, monitoring.AddToScheme)
	check(t, groups.AddToScheme(scheme))
	decoder := serializer.NewCodecFactory(scheme, serializer.EnableStrict).UniversalDeserializer()
	all := objects{}
	for name, text := range files {
		for doc := range strings.SplitSeq(text, "\n---\n") {
			if path.Ext(name) != ".yaml" || strings.TrimSpace(doc) == "" {
				continue
			}
			o, kind, err := decoder.Decode([]byte(doc), nil, nil)
			if err != nil {
				t.Fatalf("%s: %v\n%s", name, err, doc)
			}
			all[fmt.Sprintf("%s/%s", kind.Kind, o.(meta.Object).GetName())] = o
		}
	}
	return all
}

// GetClientFor implements [engine.ClientProvider].
func (o objects) GetClientFor(_, kind string) (dynamic.NamespaceableResourceInterface, bool, error) {
	return lookup{objects: o, kind: kind}, false, nil
}

type lookup struct {
	dynamic.NamespaceableResourceInterface // nil: the chart only calls Get and List
	objects                                objects
	kind                                   string
}

func (l lookup) List(ctx context.Context, _ meta.ListOptions) (*unstructured.UnstructuredList, error) {
	list := &unstructured.UnstructuredList{}
	for key := range l.objects {
		if name, ok := strings.CutPrefix(key, l.kind+"/"); ok {
			o, err := l.Get(ctx, name, meta.GetOptions{})
			if err != nil {
				return nil, err
			}
			list.Items = append(list.Items, *o)
		}
	}
	return list, nil
}

func (l lookup) Get(_ context.Context, name string, _ meta.GetOptions, _ ...string) (*unstructured.Unstructured, error) {
	o, ok := l.objects[l.kind+"/"+name]
	if !ok {
		return nil, apierrors.NewNotFound(schema.GroupResource{Resource: l.kind}, name)
	}
	fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(o)
	return &unstructured.Unstructured{Object: fields}, err
}
