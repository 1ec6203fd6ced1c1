// Command schemas writes the structural schemas of Argo CD's kinds as one compact JSON file:
//
//	cd tests/tools/schemas && go run . > ../../../protocol/model/src/schema/argo.json
//
// It downloads the pinned release of Argo CD (Apache-2.0, https://github.com/argoproj/argo-cd) from the module proxy.
// The CRDs define the accepted fields. generated.proto supplies type names and descriptions, which the ApplicationSet
// CRD lacks. Identical sub-schemas become one definition, because ApplicationSet repeats the Application template
// dozens of times.
//
// It writes only to standard output, and its only input is that release.
package main

import (
	"archive/zip"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"sort"
	"strings"

	"sigs.k8s.io/yaml"
)

const (
	module = "github.com/argoproj/argo-cd/v3"
	pinned = "v3.6.1"
	// The module's checksum, in go.sum format.
	sum = "h1:OmhqeKiR3C//awbFrhQqFdtRI+Qiv17j8vqm3UkMj/g="
)

type object = map[string]any

// message is one type of generated.proto.
type message struct {
	comment string
	fields  map[string]field
}

type field struct{ comment, kind string }

// definition is an object type that schemas refer to by name.
type definition struct {
	name string
	body object
}

type writer struct {
	messages map[string]message
	// The definitions, keyed by their serialized body.
	known map[string]*definition
	taken map[string]int
}

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "schemas:", err)
		os.Exit(1)
	}
}

func run() error {
	release, err := download()
	if err != nil {
		return err
	}
	defer release.Close()
	text, err := read(release, "pkg/apis/application/v1alpha1/generated.proto")
	if err != nil {
		return err
	}
	w := &writer{messages: messages(string(text)), known: map[string]*definition{}, taken: map[string]int{}}
	for _, kind := range []string{"Application", "ApplicationSet", "AppProject"} {
		text, err := read(release, "manifests/crds/"+strings.ToLower(kind)+"-crd.yaml")
		if err != nil {
			return err
		}
		crd := object{}
		if err := yaml.Unmarshal(text, &crd); err != nil {
			return fmt.Errorf("%s: %w", kind, err)
		}
		version := crd["spec"].(object)["versions"].([]any)[0].(object)
		schema := version["schema"].(object)["openAPIV3Schema"].(object)
		// The CRD has no schema for metadata, so use the standard one.
		schema["properties"].(object)["metadata"] = object{
			"$ref": "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta", "description": "Standard object metadata.",
		}
		w.schema(schema, kind)
	}
	return w.print()
}

// download fetches the pinned release as a zip archive, which works regardless of the Go version that the release
// requires.
func download() (*zip.ReadCloser, error) {
	empty, err := os.MkdirTemp("", "schemas")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(empty)
	if err := os.WriteFile(filepath.Join(empty, "go.mod"), []byte("module schemas\n"), 0o600); err != nil {
		return nil, err
	}
	command := exec.Command("go", "mod", "download", "-json", module+"@"+pinned)
	command.Dir = empty
	command.Env = append(os.Environ(), "GOFLAGS=", "GOWORK=off")
	command.Stderr = os.Stderr
	out, failed := command.Output()
	var found struct{ Error, Sum, Zip string }
	if err := json.Unmarshal(out, &found); err != nil {
		return nil, fmt.Errorf("download %s@%s: %w", module, pinned, errors.Join(failed, err))
	}
	if found.Sum != sum {
		return nil, fmt.Errorf("%s@%s has the sum %q; %q is pinned: %s", module, pinned, found.Sum, sum, found.Error)
	}
	return zip.OpenReader(found.Zip)
}

func read(release *zip.ReadCloser, path string) ([]byte, error) {
	file, err := release.Open(module + "@" + pinned + "/" + path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(file)
}

var (
	messageLine = regexp.MustCompile(`^message (\w+) \{`)
	mapLine     = regexp.MustCompile(`^  map<string, ([\w.]+)> (\w+) = `)
	fieldLine   = regexp.MustCompile(`^  (?:optional|repeated|required) ([\w.]+) (\w+) = `)
)

// messages reads the types of generated.proto with their comments.
func messages(text string) map[string]message {
	all := map[string]message{}
	name, comment := "", []string{}
	for _, line := range strings.Split(text, "\n") {
		trimmed := strings.TrimSpace(line)
		if after, ok := strings.CutPrefix(trimmed, "//"); ok {
			comment = append(comment, strings.TrimPrefix(after, " "))
			continue
		}
		said := sentence(comment)
		comment = nil
		if found := messageLine.FindStringSubmatch(line); found != nil {
			name = found[1]
			all[name] = message{comment: said, fields: map[string]field{}}
		} else if found := mapLine.FindStringSubmatch(line); found != nil {
			all[name].fields[found[2]] = field{said, found[1]}
		} else if found := fieldLine.FindStringSubmatch(line); found != nil {
			all[name].fields[found[2]] = field{said, found[1]}
		}
	}
	return all
}

// sentence joins the lines of a comment, without the markers of code generators.
func sentence(lines []string) string {
	kept := []string{}
	for _, line := range lines {
		marker := strings.HasPrefix(strings.TrimSpace(line), "+") || strings.HasPrefix(line, "TODO")
		if !marker && !strings.HasPrefix(line, "Common: ") {
			kept = append(kept, line)
		}
	}
	return strings.TrimSpace(strings.Join(kept, "\n"))
}

// schema rewrites one node of a CRD; kind is its type in generated.proto, if it is known.
func (w *writer) schema(node object, kind string) object {
	out := object{}
	for key, value := range node {
		switch key {
		case "properties", "items", "additionalProperties", "description", "anyOf":
		default:
			out[key] = value
		}
	}
	if items, ok := node["items"].(object); ok {
		out["items"] = w.child(items, "", kind)
	}
	if values, ok := node["additionalProperties"].(object); ok {
		out["additionalProperties"] = w.child(values, "", kind)
	}
	properties, ok := node["properties"].(object)
	if !ok {
		return out
	}
	w.extend(out, properties, kind)
	fields := object{}
	for name, value := range properties {
		known := w.field(kind, name)
		child := value.(object)
		if name == "metadata" && child["$ref"] != nil {
			fields[name] = child
			continue
		}
		fields[name] = w.child(child, known.comment, known.kind)
	}
	out["properties"] = fields
	return w.define(out, kind)
}

func (w *writer) child(node object, comment, kind string) object {
	out := w.schema(node, kind)
	text := comment
	if text == "" {
		text, _ = node["description"].(string)
	}
	if message, ok := w.messages[kind]; ok && text == message.comment {
		text = "" // the type's definition already has this description
	}
	if text != "" {
		out["description"] = text
	}
	return out
}

// field looks up a field's description and type in generated.proto. Fields of other types are matched by name.
func (w *writer) field(kind, name string) field {
	if message, ok := w.messages[kind]; ok {
		if found, ok := message.fields[name]; ok {
			if found.comment == "" {
				found.comment = undocumented[kind][name]
			}
			return found
		}
		if said, ok := foreign[""][name]; ok {
			return said
		}
	}
	return foreign[kind[strings.LastIndex(kind, ".")+1:]][name]
}

// foreign describes the Kubernetes types that Argo CD uses.
var foreign = map[string]map[string]field{
	"LabelSelector": {
		"matchLabels":      {"matchLabels is a map of {key,value} pairs; all of them must be equal.", ""},
		"matchExpressions": {"matchExpressions is a list of label selector requirements. The requirements are ANDed.", "LabelSelectorRequirement"},
	},
	"LabelSelectorRequirement": {
		"key":      {"key is the label key that the selector applies to.", ""},
		"operator": {"operator is the key's relationship to the values: In, NotIn, Exists or DoesNotExist.", ""},
		"values":   {"values is a list of texts for In and NotIn; it must be empty for Exists and DoesNotExist.", ""},
	},
	"GroupKind": {
		"group": {"group is an API group or a glob of groups.", ""},
		"kind":  {"kind is a kind or a glob of kinds.", ""},
	},
	"": {
		"apiVersion": {"APIVersion defines the versioned schema of this representation of an object.", ""},
		"kind":       {"Kind is a string value representing the REST resource this object represents.", ""},
	},
}

// undocumented describes the fields that generated.proto does not, based on Argo CD's documentation.
var undocumented = map[string]map[string]string{
	"ApplicationSetSpec": {
		"goTemplate":        "GoTemplate renders the template with Go's text/template and the functions of sprig instead of fasttemplate.",
		"goTemplateOptions": "GoTemplateOptions are options of Go's text/template, such as missingkey=error.",
		"generators":        "Generators make the sets of parameters that the template is rendered with.",
		"template":          "Template of the Applications.",
		"templatePatch":     "TemplatePatch is a Go template of a patch that is merged over each rendered Application; it cannot change project.",
		"syncPolicy":        "SyncPolicy says what may happen to generated Applications.",
		"strategy":          "Strategy is the order in which Applications change.",
		"preservedFields":   "PreservedFields are annotations and labels of Applications that are not reset.",
	},
	"ApplicationSetStrategy": {
		"type":        "Type is AllAtOnce or RollingSync.",
		"rollingSync": "RollingSync holds the steps of type RollingSync.",
	},
	"ApplicationSetRolloutStrategy": {"steps": "Steps are released one after another; an Application that no step matches is not synced."},
	"ApplicationSetRolloutStep": {
		"matchExpressions": "MatchExpressions over the labels of Applications; all must hold.",
		"maxUpdate":        "MaxUpdate is how many Applications of the step change at a time: a number or a percentage, rounded down, at least 1.",
	},
	"ApplicationMatchExpression": {
		"key": "Key of a label.", "operator": "Operator is In or NotIn.", "values": "Values that the label is compared with.",
	},
	"ApplicationSetTemplateMeta": {
		"name": "Name of the Application.", "namespace": "Namespace of the Application.", "labels": "Labels of the Application.",
		"annotations": "Annotations of the Application.", "finalizers": "Finalizers of the Application.",
	},
	"ApplicationSetGenerator":       {"git": "Git makes parameters from directories or files of a repository.", "oci": "Oci makes parameters from an OCI artifact."},
	"ApplicationSetNestedGenerator": {"git": "Git makes parameters from directories or files of a repository.", "oci": "Oci makes parameters from an OCI artifact."},
	"GitGenerator": {
		"repoURL": "RepoURL is the URL of the repository.", "revision": "Revision is a branch, a tag, a commit or HEAD.",
		"directories":         "Directories are globs; each directory makes a set of parameters.",
		"files":               "Files are globs; each file makes a set of parameters.",
		"requeueAfterSeconds": "RequeueAfterSeconds is the period of polling.",
		"pathParamPrefix":     "PathParamPrefix stands before the names of the path parameters.",
		"template":            "Template is merged over the template of the set.",
	},
	"GitDirectoryGeneratorItem":      {"path": "Path is a glob from the root of the repository.", "exclude": "Exclude takes away instead of adding."},
	"GitFileGeneratorItem":           {"path": "Path is a glob from the root of the repository.", "exclude": "Exclude takes away instead of adding."},
	"ClusterResourceRestrictionItem": {"group": "Group is an API group or a glob.", "kind": "Kind is a kind or a glob."},
	"Info":                           {"name": "Name of the entry.", "value": "Value of the entry; a URL is shown as a link."},
	"JWTToken":                       {"iat": "IssuedAt, in seconds since 1970.", "exp": "ExpiresAt, in seconds since 1970.", "id": "ID of the token."},
	"KustomizePatch": {
		"path": "Path of a file that holds the patch.", "patch": "Patch is a strategic merge patch or a JSON patch.",
		"target": "Target selects the resources that are patched.", "options": "Options are allowNameChange and allowKindChange.",
	},
}

// extend adds what Windlass accepts beyond Argo CD.
func (w *writer) extend(out, properties object, kind string) {
	switch kind {
	case "ApplicationSource":
		properties["clusterValues"] = object{
			"$ref":        "io.windlass.v1alpha1.ClusterValueReferences",
			"description": "ClusterValues names the values of the destination cluster that this source uses. It is no field of Argo CD.",
		}
	case "ApplicationSourceKustomize":
		properties["buildOptions"] = object{
			"type": "string",
			"description": "BuildOptions holds flags of `kustomize build` for this Application. It is no field of Argo CD: " +
				"Windlass accepts it, and a condition says which flags were ignored.",
		}
	case "ApplicationSpec":
		// The project is optional: it defaults to `default`, and a condition reports that.
		required := []any{}
		for _, name := range out["required"].([]any) {
			if name != "project" {
				required = append(required, name)
			}
		}
		out["required"] = required
	}
}

// define adds an object type as a named definition, unless it already exists, and returns a reference to it.
func (w *writer) define(body object, kind string) object {
	text, err := json.Marshal(body)
	if err != nil {
		panic(err)
	}
	found, ok := w.known[string(text)]
	if !ok {
		name := kind[strings.LastIndex(kind, ".")+1:]
		if name == "" {
			name = fmt.Sprintf("Part%x", sha256.Sum256(text))[:12]
		}
		w.taken[name]++
		if count := w.taken[name]; count > 1 {
			name = fmt.Sprintf("%s%d", name, count)
		}
		found = &definition{name, body}
		w.known[string(text)] = found
	}
	return object{"$ref": found.name}
}

// print writes the definitions by name, one to a line.
func (w *writer) print() error {
	all := make([]*definition, 0, len(w.known))
	for _, one := range w.known {
		all = append(all, one)
	}
	sort.Slice(all, func(a, b int) bool { return all[a].name < all[b].name })
	var out bytes.Buffer
	notice := "Made by tests/tools/schemas from " + module + " " + pinned + ", (c) the Argo authors, Apache-2.0; do not edit."
	fmt.Fprintf(&out, "{\"notice\":%q,\n\"definitions\":{\n", notice)
	for index, one := range all {
		if message, ok := w.messages[one.name]; ok && message.comment != "" {
			one.body["description"] = message.comment
		}
		var line bytes.Buffer
		encoder := json.NewEncoder(&line)
		encoder.SetEscapeHTML(false)
		if err := encoder.Encode(one.body); err != nil {
			return err
		}
		end := ",\n"
		if index == len(all)-1 {
			end = "\n"
		}
		fmt.Fprintf(&out, "%q:%s%s", one.name, bytes.TrimSpace(line.Bytes()), end)
	}
	out.WriteString("}}\n")
	_, err := os.Stdout.Write(out.Bytes())
	return err
}
