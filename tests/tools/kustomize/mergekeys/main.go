// Command mergekeys generates the Rust table of list merge keys for strategic merge patches:
//
//	cd tests/tools/kustomize && go run ./mergekeys > ../../../hub/render/src/kustomize/schema/generated.rs && cargo fmt
//
// The input is an API server's /openapi/v2 document. By default it is the Kubernetes 1.21.2 schema embedded in the
// pinned kustomize, plus the schema of kustomizations. kustomize uses that version regardless of the cluster, so
// Windlass must too in order to produce the same output. Pass a URL or a file to see what another Kubernetes version
// would change:
//
//	kubectl proxy & go run ./mergekeys http://127.0.0.1:8001/openapi/v2
//
// Identical types are deduplicated. Types and fields that contain no mergeable list are omitted, because lists without
// merge keys and lists of unknown types are both replaced.
package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"strings"

	"k8s.io/kube-openapi/pkg/validation/spec"
	"sigs.k8s.io/kustomize/kyaml/openapi"
)

// field is a field that is a mergeable list or contains one.
type field struct {
	name  string
	merge bool
	list  bool
	keys  []string
	// of is the type of the object or of the list's items. It is empty if that type contains no mergeable list.
	of string
}

type kind struct{ apiVersion, name, of string }

type table struct {
	types map[string][]field
	kinds []kind
	// class is the name of the first type with the same content.
	class map[string]string
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("mergekeys: ")
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	source := "the schema of Kubernetes 1.21.2 that kustomize carries"
	if len(os.Args) > 1 {
		source = os.Args[1]
		document, err := read(source)
		if err != nil {
			return err
		}
		openapi.SuppressBuiltInSchemaUse()
		if err := openapi.AddSchema(document); err != nil {
			return err
		}
	}
	made := table{types: map[string][]field{}, class: map[string]string{}}
	if err := made.read(openapi.Schema().Definitions); err != nil {
		return err
	}
	made.prune()
	made.join()
	made.print(source)
	return nil
}

func read(source string) ([]byte, error) {
	if !strings.Contains(source, "://") {
		return os.ReadFile(source)
	}
	response, err := http.Get(source)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("%s: %s", source, response.Status)
	}
	return io.ReadAll(response.Body)
}

func (t *table) read(definitions spec.Definitions) error {
	if len(definitions) == 0 {
		return errors.New("the document has no definitions")
	}
	for name, definition := range definitions {
		t.types[name] = nil
		for property, schema := range definition.Properties {
			t.types[name] = append(t.types[name], fieldOf(property, schema))
		}
		if other := definition.AdditionalProperties; other != nil && other.Schema != nil && target(*other.Schema) != "" {
			return fmt.Errorf("%s: fields without a name refer to a type, which the table cannot hold", name)
		}
		slices.SortFunc(t.types[name], func(a, b field) int { return cmp.Compare(a.name, b.name) })
		_, isList := definition.Properties["items"]
		kinds, _ := definition.Extensions["x-kubernetes-group-version-kind"].([]any)
		for _, one := range kinds {
			known, _ := one.(map[string]any)
			text := func(name string) string { value, _ := known[name].(string); return value }
			apiVersion := strings.TrimPrefix(text("group")+"/"+text("version"), "/")
			// Skip List kinds, which are unwrapped before merging, and types shared by several groups, which are request bodies.
			if !(isList && strings.HasSuffix(text("kind"), "List")) && len(kinds) == 1 {
				t.kinds = append(t.kinds, kind{apiVersion, text("kind"), name})
			}
		}
	}
	return nil
}

func fieldOf(name string, schema spec.Schema) field {
	found := field{name: name, of: target(schema)}
	if !schema.Type.Contains("array") {
		return found
	}
	found.list = true
	if schema.Items != nil && schema.Items.Schema != nil {
		found.of = target(*schema.Items.Schema)
	}
	strategy, keys := (&openapi.ResourceSchema{Schema: &schema}).PatchStrategyAndKeyList()
	found.merge, found.keys = slices.Contains(strings.Split(strategy, ","), "merge"), keys
	return found
}

func target(schema spec.Schema) string {
	return strings.TrimPrefix(schema.Ref.String(), "#/definitions/")
}

// prune drops the fields that contain no mergeable list.
func (t *table) prune() {
	// Start from the mergeable lists and work outwards, so that recursive types do not keep each other alive.
	useful := map[string]bool{}
	for grown := true; grown; {
		grown = false
		for name, fields := range t.types {
			matters := slices.ContainsFunc(fields, func(f field) bool { return f.merge || useful[f.of] })
			if matters && !useful[name] {
				useful[name], grown = true, true
			}
		}
	}
	for name, fields := range t.types {
		if !useful[name] {
			delete(t.types, name)
			continue
		}
		for at := range fields {
			if !useful[fields[at].of] {
				fields[at].of = ""
			}
		}
		t.types[name] = slices.DeleteFunc(fields, func(f field) bool { return !f.merge && f.of == "" })
	}
	t.kinds = slices.DeleteFunc(t.kinds, func(k kind) bool { return !useful[k.of] })
	slices.SortFunc(t.kinds, func(a, b kind) int {
		return cmp.Or(cmp.Compare(a.apiVersion, b.apiVersion), cmp.Compare(a.name, b.name))
	})
}

// join groups identical types. It starts with one class and splits classes until all members of each are equal.
func (t *table) join() {
	names := t.names()
	for _, name := range names {
		t.class[name] = names[0]
	}
	for classes := 1; ; {
		first, next := map[string]string{}, map[string]string{}
		for _, name := range names {
			content := t.class[name] + t.content(name)
			if _, known := first[content]; !known {
				first[content] = name
			}
			next[name] = first[content]
		}
		t.class = next
		if len(first) == classes {
			return
		}
		classes = len(first)
	}
}

func (t *table) content(name string) string {
	var text strings.Builder
	for _, f := range t.types[name] {
		fmt.Fprintf(&text, "|%s %t %t %q %s", f.name, f.merge, f.list, f.keys, t.class[f.of])
	}
	return text.String()
}

func (t *table) names() []string {
	names := make([]string, 0, len(t.types))
	for name := range t.types {
		names = append(names, name)
	}
	slices.Sort(names)
	return names
}

// print writes the numbered table of all types that are reachable from a kind.
func (t *table) print(source string) {
	reached := map[string]bool{}
	var reach func(name string)
	reach = func(name string) {
		if name = t.class[name]; name == "" || reached[name] {
			return
		}
		reached[name] = true
		for _, f := range t.types[name] {
			reach(f.of)
		}
	}
	for _, k := range t.kinds {
		reach(k.of)
	}
	number, shown := map[string]int{}, []string{}
	for _, name := range t.names() {
		if reached[name] {
			number[name] = len(shown)
			shown = append(shown, name)
		}
	}
	fmt.Printf("//! Made by `tests/tools/kustomize/mergekeys` from %s; not edited by hand.\n\n", source)
	fmt.Print("use super::table::{Field, list, merge, object};\n\n")
	fmt.Print("/// Kinds and the index of their type, sorted by API version and kind.\n")
	fmt.Print("pub(super) const KINDS: &[(&str, &str, usize)] = &[\n")
	for _, k := range t.kinds {
		fmt.Printf("    (%q, %q, %d),\n", k.apiVersion, k.name, number[t.class[k.of]])
	}
	fmt.Print("];\n\n/// Types; a comment names one that has this content.\npub(super) const TYPES: &[&[Field]] = &[\n")
	for at, name := range shown {
		short := strings.TrimPrefix(strings.TrimPrefix(name, "io.k8s.api."), "io.k8s.apimachinery.pkg.apis.")
		fmt.Printf("    // %d: %s\n    &[\n", at, short)
		for _, f := range t.types[name] {
			fmt.Printf("        %s,\n", t.rust(f, number))
		}
		fmt.Print("    ],\n")
	}
	fmt.Print("];\n")
}

func (t *table) rust(f field, number map[string]int) string {
	index := number[t.class[f.of]]
	if !f.merge {
		shape := "object"
		if f.list {
			shape = "list"
		}
		return fmt.Sprintf("%s(%q, %d)", shape, f.name, index)
	}
	keys := make([]string, len(f.keys))
	for at, key := range f.keys {
		keys[at] = fmt.Sprintf("%q", key)
	}
	items := "None"
	if f.of != "" {
		items = fmt.Sprintf("Some(%d)", index)
	}
	return fmt.Sprintf("merge(%q, &[%s], %s)", f.name, strings.Join(keys, ", "), items)
}
