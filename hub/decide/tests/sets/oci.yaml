# Directories give the parameters of the Git generator.
spec:
  generators:
  - oci: {repoURL: 'oci://r', revision: v1, directories: [{path: apps/*}, {path: apps/off, exclude: true}]}
name: '{{path.basename}}'
path: '{{path}}'
files: {'oci://r@v1#apps/web/a': '', 'oci://r@v1#apps/off/a': '', 'oci://r@v2#apps/new/a': ''}
expect: ['web apps/web']
---
# Unlike in a Git generator, `*` stays within one directory, and a directory name matches no file.
spec: {generators: [{oci: {repoURL: 'oci://r', files: [{path: envs/*.yaml}, {path: more}, {path: ./root.yaml}]}}]}
name: '{{id}}'
files: {envs/a.yaml: 'id: a', envs/deep/b.yaml: 'id: b', more/c.yaml: 'id: c', root.yaml: 'id: d'}
expect: [a]
---
# `**` matches any number of directories, including none.
spec:
  generators:
  - oci: {repoURL: 'oci://r', files: [{path: 'envs/**/app.{json,y{a,}ml}'}, {path: '**/[!a-x]/**', exclude: true}]}
name: '{{id}}'
files:
  envs/app.json: 'id: a'
  envs/one/two/app.yaml: 'id: b'
  envs/x/app.yml: 'id: c'
  envs/z/app.yml: 'id: d'
  envs/myapp.json: 'id: e'
expect: [a, b, c]
---
# In a matrix, `values` can use the parameters of both children.
spec:
  generators:
  - matrix:
      generators:
      - list: {elements: [{version: v1}]}
      - oci: {repoURL: 'oci://r', revision: '{{version}}', files: [{path: .}], values: {both: '{{version}}-{{id}}'}}
name: '{{values.both}}'
files: {'oci://r@v1#deep/a.yaml': 'id: a', 'oci://r@v2#b.yaml': 'id: b'}
expect: [v1-a]
---
spec: {generators: [{oci: {repoURL: 'https://git.example.com/r', directories: [{path: '*'}]}}]}
name: x
expect: 'repoURL: must start with oci://'
---
spec: {generators: [{oci: {repoURL: 'oci://r', files: [{path: '{a,b'}]}}]}
name: x
expect: 'has a { without a }'
---
spec: {generators: [{oci: {repoURL: 'oci://r', files: [{path: '{a,b,c}{a,b,c}{a,b,c}{a,b,c}{a,b,c}{a,b,c}'}]}}]}
name: x
expect: too many alternatives
