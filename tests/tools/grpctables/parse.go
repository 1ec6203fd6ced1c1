package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

type api struct {
	messages map[string]*message
	methods  map[string]*method
}

type message struct {
	scope   string
	fields  []*field
	problem error
	isUsed  bool
}

// field and method have the JSON form of the types in hub/grpc/src/tables.rs.
type field struct {
	Number   int    `json:"number"`
	Name     string `json:"name"`
	Type     any    `json:"type"`
	Shape    string `json:"shape,omitempty"`
	Required bool   `json:"required,omitempty"`
	declared string
}

type method struct {
	Input         string   `json:"input"`
	Output        string   `json:"output"`
	StreamsInput  bool     `json:"streamsInput,omitempty"`
	StreamsOutput bool     `json:"streamsOutput,omitempty"`
	Verb          string   `json:"verb"`
	Paths         []string `json:"paths"`
	Body          string   `json:"body,omitempty"`
	scope         string
}

var (
	comment     = regexp.MustCompile(`(?ms)^\s*/\*.*?\*/|(^|\s)//[^\n]*`)
	packageLine = regexp.MustCompile(`(?m)^package ([\w.]+);`)
	messageLine = regexp.MustCompile(`(?m)^message (\w+)\s*\{`)
	serviceLine = regexp.MustCompile(`(?m)^service (\w+)\s*\{`)
	fieldLine   = regexp.MustCompile(`(?:(optional|repeated|required)\s+)?(?:map<string,\s*([\w.]+)>|([\w.]+))\s+(\w+)\s*=\s*(\d+)`)
	methodLine  = regexp.MustCompile(`rpc (\w+)\s*\((stream )?([\w.]+)\)\s*returns\s*\((stream )?([\w.]+)\)\s*\{`)
	httpRule    = regexp.MustCompile(`\b(get|put|post|patch|delete|body)\s*[:=]\s*"([^"]*)"`)
)

// block returns the text up to the brace that closes an open block.
func block(text string) string {
	depth := 1
	for index, char := range text {
		if char == '{' {
			depth++
		} else if char == '}' {
			if depth--; depth == 0 {
				return text[:index]
			}
		}
	}
	return text
}

// blocks calls visit with the groups of each match of start, and the block that the match opens.
func blocks(text string, start *regexp.Regexp, visit func(groups []string, body string)) {
	for _, at := range start.FindAllStringIndex(text, -1) {
		visit(start.FindStringSubmatch(text[at[0]:at[1]]), block(text[at[1]:]))
	}
}

func (a *api) addProto(text string, structs map[string]map[int]goField) {
	text = comment.ReplaceAllString(text, "")
	scope := packageLine.FindStringSubmatch(text)[1]
	blocks(text, messageLine, func(groups []string, body string) {
		a.messages[scope+"."+groups[1]] = readMessage(scope, body, structs[groups[1]])
	})
	blocks(text, serviceLine, func(service []string, body string) {
		blocks(body, methodLine, func(groups []string, options string) {
			found := &method{scope: scope, StreamsInput: groups[2] != "", Input: groups[3], StreamsOutput: groups[4] != "", Output: groups[5]}
			for _, rule := range httpRule.FindAllStringSubmatch(options, -1) {
				if rule[1] == "body" {
					found.Body = rule[2]
				} else {
					found.Verb, found.Paths = strings.ToUpper(rule[1]), append(found.Paths, rule[2])
				}
			}
			// Only the repo-server's internal methods have no HTTP rule.
			if found.Verb != "" {
				a.methods["/"+scope+"."+service[1]+"/"+groups[1]] = found
			}
		})
	})
}

func readMessage(scope, body string, goFields map[int]goField) *message {
	found := &message{scope: scope}
	for _, groups := range fieldLine.FindAllStringSubmatch(body, -1) {
		number, _ := strconv.Atoi(groups[5])
		field := &field{Number: number, declared: strings.TrimPrefix(groups[2]+groups[3], "."), Required: groups[1] == "required"}
		inGo, isKnown := goFields[number]
		if !isKnown && strings.Contains(body, "oneof ") {
			inGo = goField{name: groups[4], isPointer: true}
		} else if !isKnown {
			found.problem = fmt.Errorf("the Go struct has no field %d", number)
		}
		field.Name = inGo.name
		switch {
		case groups[2] != "":
			field.Shape = "map"
		case groups[1] == "repeated":
			field.Shape = "list"
		case inGo.name == "" && inGo.isPointer:
			field.Shape = "optionalInline"
		case inGo.name == "":
			field.Shape = "inline"
		case inGo.isPointer:
			field.Shape = "optional"
		case !inGo.omitsEmpty:
			field.Shape = "always"
		}
		found.fields = append(found.fields, field)
	}
	return found
}

// goField is the JSON form of a field of a Go struct. The name is empty if the field is inlined.
type goField struct {
	name                  string
	isPointer, omitsEmpty bool
}

// readStructs returns the structs of a Go package by name, with their fields by protobuf number.
func readStructs(files fs.FS, directory string) (map[string]map[int]goField, error) {
	structs := map[string]map[int]goField{}
	names, _ := fs.Glob(files, directory+"/*.go")
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		text, err := fs.ReadFile(files, name)
		if err != nil {
			return nil, err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		ast.Inspect(file, func(node ast.Node) bool {
			if spec, ok := node.(*ast.TypeSpec); ok {
				if body, ok := spec.Type.(*ast.StructType); ok {
					structs[spec.Name.Name] = readFields(body)
				}
			}
			_, isFunction := node.(*ast.FuncDecl)
			return !isFunction
		})
	}
	return structs, nil
}

func readFields(body *ast.StructType) map[int]goField {
	fields := map[int]goField{}
	for _, declared := range body.Fields.List {
		if declared.Tag == nil {
			continue
		}
		tag := reflect.StructTag(strings.Trim(declared.Tag.Value, "`"))
		wire, options := strings.Split(tag.Get("protobuf"), ","), strings.Split(tag.Get("json"), ",")
		if len(wire) < 2 {
			continue
		}
		number, _ := strconv.Atoi(wire[1])
		_, isPointer := declared.Type.(*ast.StarExpr)
		found := goField{options[0], isPointer, slices.Contains(options[1:], "omitempty") || slices.Contains(options[1:], "omitzero")}
		if found.name == "" && len(declared.Names) > 0 {
			found.name = declared.Names[0].Name
		}
		fields[number] = found
	}
	return fields
}
