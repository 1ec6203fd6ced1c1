// Command grpctables writes the methods and messages of Argo CD's gRPC API as one JSON file:
//
//	cd tests/tools/grpctables && go run . > ../../../hub/grpc/src/argo.json
//
// It downloads pinned modules from the module proxy: Argo CD (Apache-2.0, https://github.com/argoproj/argo-cd) and the
// Kubernetes types that its messages contain. The .proto files supply methods, HTTP rules, field numbers and types. The
// Go structs supply each field's JSON form.
package main

import (
	"archive/zip"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
)

type module struct {
	path, version, sum string
	// Each pattern of .proto files, with the directory of their Go structs. "*" stands for the file's directory name.
	protos map[string]string
}

// Argo CD's version is the same as in tests/tools/schemas.
var modules = []module{
	{"github.com/argoproj/argo-cd/v3", "v3.6.1", "h1:OmhqeKiR3C//awbFrhQqFdtRI+Qiv17j8vqm3UkMj/g=", map[string]string{
		"server/*/*.proto":                      "pkg/apiclient/*",
		"server/settings/oidc/*.proto":          "server/settings/oidc",
		"reposerver/repository/*.proto":         "reposerver/apiclient",
		"pkg/apis/application/v1alpha1/*.proto": "pkg/apis/application/v1alpha1",
	}},
	{"k8s.io/apimachinery", "v0.36.3", "h1:PkzMRBRG8joFD8EhCuQAtNPvJlxb82FwplP26HIzvAM=", map[string]string{
		"pkg/apis/meta/v1/*.proto": "pkg/apis/meta/v1",
	}},
	{"k8s.io/api", "v0.36.3", "h1:NxB+05W2UGqXWFXcLO0RB5cnqnUPP5v5sVlaOH0Iz4w=", map[string]string{
		"core/v1/*.proto": "core/v1",
	}},
}

// The types that hub/grpc converts with code of its own, by their names in the tables.
var builtIn = map[string]string{
	"string": "string", "bytes": "bytes", "bool": "bool", "int32": "integer", "int64": "integer", "uint64": "unsigned",
	"k8s.io.apimachinery.pkg.apis.meta.v1.Time":                     "time",
	"k8s.io.apimachinery.pkg.apis.meta.v1.MicroTime":                "time",
	"k8s.io.apimachinery.pkg.apis.meta.v1.FieldsV1":                 "json",
	"k8s.io.apimachinery.pkg.runtime.RawExtension":                  "json",
	"k8s.io.apiextensions_apiserver.pkg.apis.apiextensions.v1.JSON": "json",
	"k8s.io.apimachinery.pkg.util.intstr.IntOrString":               "intOrString",
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "grpctables:", err)
		os.Exit(1)
	}
}

func run() error {
	api := &api{messages: map[string]*message{"google.protobuf.Empty": {}}, methods: map[string]*method{}}
	for _, module := range modules {
		if err := module.addTo(api); err != nil {
			return fmt.Errorf("%s@%s: %w", module.path, module.version, err)
		}
	}
	used := map[string][]*field{}
	for name, method := range api.methods {
		var inputErr, outputErr error
		method.Input, inputErr = api.use(method.scope, method.Input, used)
		method.Output, outputErr = api.use(method.scope, method.Output, used)
		if err := errors.Join(inputErr, outputErr); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	_, err := fmt.Printf("{\"methods\":{\n%s\n},\"messages\":{\n%s\n}}\n", lines(api.methods), lines(used))
	return err
}

func (m module) addTo(api *api) error {
	archive, err := m.download()
	if err != nil {
		return err
	}
	defer archive.Close()
	files, err := fs.Sub(archive, m.path+"@"+m.version)
	if err != nil {
		return err
	}
	for pattern, directory := range m.protos {
		names, _ := fs.Glob(files, pattern)
		if len(names) == 0 {
			return fmt.Errorf("no file matches %s", pattern)
		}
		for _, name := range names {
			text, err := fs.ReadFile(files, name)
			if err != nil {
				return err
			}
			structs, err := readStructs(files, strings.Replace(directory, "*", path.Base(path.Dir(name)), 1))
			if err != nil {
				return err
			}
			api.addProto(string(text), structs)
		}
	}
	return nil
}

// download fetches the module as a zip archive, which works regardless of the Go version that it requires.
func (m module) download() (*zip.ReadCloser, error) {
	command := exec.Command("go", "mod", "download", "-json", m.path+"@"+m.version)
	command.Dir = os.TempDir()
	command.Env = append(os.Environ(), "GOFLAGS=", "GOWORK=off")
	command.Stderr = os.Stderr
	out, failed := command.Output()
	var found struct{ Error, Sum, Zip string }
	if err := json.Unmarshal(out, &found); err != nil {
		return nil, errors.Join(failed, err)
	}
	if found.Sum != m.sum {
		return nil, fmt.Errorf("the sum is %q; %q is pinned: %s", found.Sum, m.sum, found.Error)
	}
	return zip.OpenReader(found.Zip)
}

// use adds a message and all messages that it contains to used, and returns its name in the tables.
func (a *api) use(scope, name string, used map[string][]*field) (string, error) {
	if a.messages[scope+"."+name] != nil {
		name = scope + "." + name
	}
	message := a.messages[name]
	if message == nil {
		return "", fmt.Errorf("the type %s is not supported", name)
	}
	parts := strings.Split(name, ".")
	short := strings.Join(parts[max(0, len(parts)-2):], ".")
	if message.isUsed {
		return short, nil
	}
	if _, isTaken := used[short]; isTaken || message.problem != nil {
		return "", fmt.Errorf("%s: ambiguous or unreadable: %v", name, message.problem)
	}
	message.isUsed, used[short] = true, append([]*field{}, message.fields...)
	for _, field := range message.fields {
		if kind := cmp.Or(builtIn[field.declared], builtIn[message.scope+"."+field.declared]); kind != "" {
			field.Type = kind
			continue
		}
		inner, err := a.use(message.scope, field.declared, used)
		if err != nil {
			return "", fmt.Errorf("%s.%s: %w", name, field.Name, err)
		}
		field.Type = map[string]string{"message": inner}
	}
	return short, nil
}

// lines formats the entries of a JSON object, sorted and one per line, so that a new release has a readable diff.
func lines[T any](entries map[string]T) string {
	var out []string
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		text, _ := json.Marshal(entries[name])
		out = append(out, fmt.Sprintf("%q:%s", name, text))
	}
	return strings.Join(out, ",\n")
}
