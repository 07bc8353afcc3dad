# Checks as requests with their expected responses. `requests.rs` describes the fields.

created_object_is_returned:
- call: POST configmaps
  body: {metadata: {name: a}, data: {x: "1"}}
  code: 201
  has: {/data: {x: "1"}, /metadata/namespace: $namespace}
  save: {created: "", uid: /metadata/uid, time: /metadata/creationTimestamp}
- {call: GET configmaps/a, has: {"": $created}}

taken_name_is_rejected:
- {call: POST widgets, body: &finalized {metadata: {name: w, finalizers: [model.test/f]}}}
- call: POST widgets
  body: *finalized
  error: [409, AlreadyExists, 'widgets.model.test "w" already exists']
  has: {/details: {name: w, group: model.test, kind: widgets}}
- {call: DELETE widgets/w}
- {call: POST widgets, body: *finalized, error: [409, AlreadyExists, "object is being deleted: "]}
- {call: MERGE widgets/w, body: {metadata: {finalizers: null}}}

missing_object_is_not_found:
- {call: GET configmaps/a, error: [404, NotFound, 'configmaps "a" not found']}
- {call: PUT configmaps/a, body: {metadata: {name: a}}, error: [404, NotFound, 'configmaps "a" not found']}
- {call: MERGE configmaps/a, body: {}, error: [404, NotFound, 'configmaps "a" not found']}
- {call: DELETE configmaps/a, error: [404, NotFound, 'configmaps "a" not found']}
- call: POST /api/v1/namespaces/missing/configmaps
  body: {metadata: {name: a}}
  error: [404, NotFound, 'namespaces "missing" not found']
- {call: GET /apis/model.test/v1/gadgets, code: 404}
- {call: GET /apis/model.test/v7/widgets, code: 404}

invalid_metadata_is_rejected:
- call: POST configmaps
  body: {metadata: {name: Bad}}
  error: [422, Invalid, "is invalid: "]
  has: {/details/causes/0/field: metadata.name}
- call: POST configmaps
  body: {metadata: {name: a..b}}
  error: [422, Invalid, "is invalid: "]
  has: {/details/causes/0/field: metadata.name}
- call: POST configmaps
  body: {metadata: {name: a, labels: {a: not a label}}}
  error: [422, Invalid, "is invalid: "]
  has: {/details/causes/0/field: metadata.labels}
- call: POST configmaps
  body: {metadata: {name: a, finalizers: [loose]}}
  error: [422, Invalid, "is invalid: "]
  has: {/details/causes/0/field: "metadata.finalizers[0]"}
- call: POST configmaps
  body: {metadata: {name: a, ownerReferences: [{apiVersion: v1, kind: Pod, name: b}]}}
  error: [422, Invalid, "is invalid: "]
  has: {/details/causes/0/field: "metadata.ownerReferences[0].uid"}
- call: POST configmaps
  body:
    metadata:
      name: a
      ownerReferences:
      - {apiVersion: v1, kind: Pod, name: a, uid: a, controller: true}
      - {apiVersion: v1, kind: Pod, name: b, uid: b, controller: true}
  error: [422, Invalid, "is invalid: "]
  has: {/details/causes/0/field: metadata.ownerReferences}
- {call: POST configmaps, body: {metadata: {}}, error: [422, Invalid, name or generateName is required]}
# Names of roles may contain colons.
- {call: POST /apis/rbac.authorization.k8s.io/v1/namespaces/$namespace/roles, body: {metadata: {name: "kubeadm:x"}}}
- call: GET /apis/rbac.authorization.k8s.io/v1/namespaces/$namespace/roles/kubeadm%3Ax
  has: {/metadata/name: "kubeadm:x"}

stale_update_conflicts:
- {call: POST configmaps, body: {metadata: {name: a}, data: {x: "1"}}, save: {first: ""}}
- {call: PUT configmaps/a, body: $first, change: {data: {x: "2"}}}
- call: PUT configmaps/a
  body: $first
  error:
  - 409
  - Conflict
  - 'Operation cannot be fulfilled on configmaps "a": the object has been modified; please apply your changes to the
    latest version and try again'
# Only custom resources require a resource version.
- {call: PUT configmaps/a, body: {metadata: {name: a}}}
- {call: POST widgets, body: {metadata: {name: w}}}
- call: PUT widgets/w
  body: {metadata: {name: w}, spec: {size: 1}}
  error: [422, Invalid, "metadata.resourceVersion: Invalid value: 0: must be specified for an update"]

unchanged_write_keeps_version:
- {call: POST configmaps, body: {metadata: {name: a}, data: {x: "1"}}, save: {first: ""}}
- {call: PUT configmaps/a, body: $first, has: {"": $first}}
- {call: MERGE configmaps/a, body: {metadata: {labels: {}}}, has: {"": $first}}
- {call: POST widgets, body: {metadata: {name: a}, spec: {size: 1}}, save: {first: ""}}
- {call: PUT widgets/a, body: $first, has: {"": $first}}
- {call: MERGE widgets/a, body: {metadata: {labels: {}}}, has: {"": $first}}

update_of_other_object_is_rejected:
- {call: POST configmaps, body: {metadata: {name: a}}, save: {object: ""}}
- call: PUT configmaps/a
  body: $object
  change: {metadata: {uid: other}}
  error: [409, Conflict, "UID in precondition: other"]
- call: MERGE configmaps/a
  body: {metadata: {name: b}}
  error: [400, BadRequest, the name of the object (b) does not match the name on the URL (a)]
- call: POST configmaps
  body: {metadata: {name: b, namespace: default}}
  error: [400, BadRequest, the namespace of the provided object]
- call: POST widgets
  body: {apiVersion: model.test/v1beta1, metadata: {name: w}}
  error: [400, BadRequest, does not match the expected API version]

generation_counts_spec_changes:
- {call: POST widgets, body: {metadata: {name: w}, spec: {size: 1}}}
- {call: MERGE widgets/w, body: {metadata: {labels: {a: b}}}, has: {/metadata/generation: 1}}
- {call: MERGE widgets/w, body: {spec: {size: 2}}, has: {/metadata/generation: 2}}
- {call: MERGE widgets/w/status, body: {status: {phase: x}}, has: {/metadata/generation: 2}}
# Without a status subresource, the status counts too.
- call: POST /apis/model.test/v1/namespaces/$namespace/plains
  body: {apiVersion: model.test/v1, kind: Plain, metadata: {name: p}, status: {a: 1}}
  has: {/status: {a: 1}}
- call: MERGE /apis/model.test/v1/namespaces/$namespace/plains/p
  body: {status: {a: 2}}
  has: {/metadata/generation: 2}

status_subresource_writes_only_status:
- call: POST widgets
  body: {metadata: {name: w}, spec: {size: 1}, status: {phase: a}}
  has: {/status: null}
  save: {object: ""}
- call: PUT widgets/w/status
  body: $object
  change: {metadata: {labels: {a: b}}, spec: {size: 9}, status: {phase: b}}
  has: {/spec/size: 1, /status/phase: b, /metadata/labels: null}
  save: {version: /metadata/resourceVersion}
- call: MERGE widgets/w
  body: {status: {phase: c}}
  has: {/status: {phase: b}, /metadata/resourceVersion: $version}
# For built-in kinds it also writes metadata.
- {call: POST /api/v1/nodes, body: {metadata: {name: node-$namespace}}}
- call: MERGE /api/v1/nodes/node-$namespace/status
  body: {metadata: {labels: {a: b}}, spec: {unschedulable: true}, status: {phase: Running}}
  has: {/status/phase: Running, /metadata/labels/a: b, /spec/unschedulable: null}
- {call: DELETE /api/v1/nodes/node-$namespace}

unknown_fields_are_pruned_and_defaults_set:
- call: POST widgets
  body:
    metadata: {name: w}
    spec: {typo: 1, mode: null, ports: [{name: a, typo: 1}], open: {any: {thing: null}}}
  has: {/spec: &pruned {mode: fast, ports: [{name: a, protocol: TCP}], open: {any: {thing: null}}}}
- {call: MERGE widgets/w, body: {spec: {typo: 1}}, has: {/spec: *pruned}}

invalid_custom_resource_is_rejected:
- call: POST widgets
  body: {metadata: {name: w}, spec: {size: big}}
  error: [422, Invalid, 'Widget.model.test "w" is invalid: spec.size: ']
  has: {/details/causes/0/field: spec.size, /details/causes/0/reason: FieldValueTypeInvalid}
- call: POST widgets
  body: {metadata: {name: w}, spec: {size: 0}}
  error: [422, Invalid, 'Widget.model.test "w" is invalid: spec.size: ']
  has: {/details/causes/0/field: spec.size, /details/causes/0/reason: FieldValueInvalid}
- call: POST widgets
  body: {metadata: {name: w}, spec: {mode: wild}}
  error: [422, Invalid, 'Widget.model.test "w" is invalid: spec.mode: ']
  has: {/details/causes/0/field: spec.mode, /details/causes/0/reason: FieldValueNotSupported}
- call: POST widgets
  body: {metadata: {name: w}, spec: {ports: [{}]}}
  error: [422, Invalid, 'Widget.model.test "w" is invalid: spec.ports[0].name: ']
  has: {/details/causes/0/field: "spec.ports[0].name", /details/causes/0/reason: FieldValueRequired}
- call: POST widgets
  body: {metadata: {name: w}, spec: {ports: [{name: a}, {name: a}]}}
  error: [422, Invalid, 'Widget.model.test "w" is invalid: spec.ports[1]: ']
  has: {/details/causes/0/field: "spec.ports[1]", /details/causes/0/reason: FieldValueDuplicate}

lease_is_created_by_update:
- call: PUT /apis/coordination.k8s.io/v1/namespaces/$namespace/leases/l
  body: &lease {metadata: {name: l}, spec: {holderIdentity: me}}
  code: 201
- {call: PUT /apis/coordination.k8s.io/v1/namespaces/$namespace/leases/l, body: *lease, code: 422}

secret_data_is_encoded:
- call: POST secrets
  body: {metadata: {name: s}, stringData: {a: text}, data: {b: Yg==}}
  has: {/data: {a: dGV4dA==, b: Yg==}, /type: Opaque, /stringData: null}

versions_return_the_same_object:
- call: POST widgets
  body: {metadata: {name: w}, spec: {size: 3}}
  save: {spec: /spec, version: /metadata/resourceVersion}
- call: GET /apis/model.test/v1beta1/namespaces/$namespace/widgets/w
  has: {/apiVersion: model.test/v1beta1, /spec: $spec, /metadata/resourceVersion: $version}
- {call: MERGE /apis/model.test/v1beta1/namespaces/$namespace/widgets/w, body: {spec: {size: 4}}}
- {call: GET widgets/w, has: {/spec/size: 4}}

updates_are_recorded_in_managed_fields:
- {call: "POST configmaps?fieldManager=creator", body: {metadata: {name: a}, data: {x: "1"}}}
- call: MERGE configmaps/a
  body: {data: {x: "2", y: "1"}}
  owners:
  - [conformance, Update, null, {"f:data": {"f:x": {}, "f:y": {}}}]
  - [creator, Update, null, {"f:data": {}}]
- {call: MERGE configmaps/a, body: {metadata: {managedFields: [{}]}}, owners: []}

json_patch_is_atomic:
- {call: POST configmaps, body: {metadata: {name: a}, data: {x: "1"}}}
- call: JSON configmaps/a
  body: [{op: test, path: /data/x, value: "1"}, {op: add, path: /data/y, value: "1"}]
  has: {/data: {x: "1", y: "1"}}
  save: {patched: ""}
- call: JSON configmaps/a
  body: [{op: remove, path: /data/y}, {op: test, path: /data/x, value: "2"}]
  error: [422, Invalid, ""]
- {call: GET configmaps/a, has: {"": $patched}}

merge_patch_with_stale_version_conflicts:
- {call: POST configmaps, body: {metadata: {name: a}}, save: {version: /metadata/resourceVersion}}
- {call: MERGE configmaps/a, body: {metadata: {resourceVersion: $version, annotations: {a: "1"}}}}
- call: MERGE configmaps/a
  body: {metadata: {resourceVersion: $version, annotations: {a: "2"}}}
  error: [409, Conflict, has been modified]
- {call: POST widgets, body: {metadata: {name: a}}, save: {version: /metadata/resourceVersion}}
- {call: MERGE widgets/a, body: {metadata: {resourceVersion: $version, annotations: {a: "1"}}}}
- call: MERGE widgets/a
  body: {metadata: {resourceVersion: $version, annotations: {a: "2"}}}
  error: [409, Conflict, has been modified]

apply_creates_object_and_owns_its_fields:
- call: APPLY widgets/w?fieldManager=me
  body:
    metadata: {name: w, labels: {l: "1"}}
    spec: {size: 1, ports: [{name: a, port: 1}], tags: [x], atoms: [p], open: {k: {l: 1}}, texts: {t: "1"}}
  code: 201
  has: {/spec/mode: fast}
  save: {time: /metadata/managedFields/0/time}
  owners:
  - - me
    - Apply
    - null
    - "f:metadata": {"f:labels": {"f:l": {}}}
      "f:spec":
        "f:size": {}
        "f:ports": {'k:{"name":"a"}': {".": {}, "f:name": {}, "f:port": {}}}
        "f:tags": {'v:"x"': {}}
        "f:atoms": {}
        "f:open": {"f:k": {".": {}, "f:l": {}}}
        "f:texts": {"f:t": {}}

unchanged_apply_writes_nothing:
- {call: "APPLY widgets/w?fieldManager=me", body: &size {metadata: {name: w}, spec: {size: 1}}, save: {first: ""}}
- {call: "APPLY widgets/w?fieldManager=me", body: *size, code: 200, has: {"": $first}}

conflict_names_field_and_manager:
- {call: "APPLY widgets/w?fieldManager=one", body: {metadata: {name: w}, spec: {size: 1}}}
- call: APPLY widgets/w?fieldManager=two
  body: {metadata: {name: w}, spec: {size: 2}}
  error: [409, Conflict, 'Apply failed with 1 conflict: conflict with "one": .spec.size']
  has:
    /details: {causes: [{reason: FieldManagerConflict, message: 'conflict with "one"', field: .spec.size}]}
- {call: "APPLY widgets/v?fieldManager=one", body: {metadata: {name: v}, spec: {ports: [{name: a, port: 1}]}}}
- call: APPLY widgets/v?fieldManager=two
  body: {metadata: {name: v}, spec: {ports: [{name: a, port: 2}]}}
  error: [409, Conflict, '.spec.ports[name="a"].port']

force_takes_over_fields:
- {call: "APPLY widgets/w?fieldManager=one", body: {metadata: {name: w}, spec: {size: 1, mode: slow}}}
- call: APPLY widgets/w?fieldManager=two&force=true
  body: {metadata: {name: w}, spec: {size: 2}}
  has: {/spec: {size: 2, mode: slow}}
  owners:
  - [one, Apply, null, {"f:spec": {"f:mode": {}}}]
  - [two, Apply, null, {"f:spec": {"f:size": {}}}]

omitted_fields_are_removed_unless_owned_by_others:
- call: APPLY widgets/w?fieldManager=me
  body: {metadata: {name: w}, spec: {size: 1, texts: {a: "1", b: "1"}, tags: [x], ports: [{name: p}]}}
- {call: "APPLY widgets/w?fieldManager=other", body: {metadata: {name: w}, spec: {tags: [x]}}}
- {call: "MERGE widgets/w?fieldManager=editor", body: {spec: {size: 2}}}
- call: APPLY widgets/w?fieldManager=me
  body: {metadata: {name: w}, spec: {texts: {b: "1"}}}
  has: {/spec: {size: 2, mode: fast, tags: [x], texts: {b: "1"}}}

status_is_applied_separately:
- {call: "APPLY widgets/w?fieldManager=me", body: {metadata: {name: w}, spec: {size: 1}}}
- call: APPLY widgets/w/status?fieldManager=me
  body: {metadata: {name: w}, status: {conditions: [{type: A, status: "True"}]}}
- call: APPLY widgets/w/status?fieldManager=other
  body: {metadata: {name: w}, status: {conditions: [{type: B, status: "True"}]}}
  has: {/status/conditions/1/status: "True", /status/conditions/2: null}
  owners:
  - - me
    - Apply
    - status
    - "f:status": {"f:conditions": {'k:{"type":"A"}': {".": {}, "f:status": {}, "f:type": {}}}}
  - [me, Apply, null, {"f:spec": {"f:size": {}}}]
  - - other
    - Apply
    - status
    - "f:status": {"f:conditions": {'k:{"type":"B"}': {".": {}, "f:status": {}, "f:type": {}}}}
  save: {status: /status}
- call: APPLY widgets/w?fieldManager=me
  body: {metadata: {name: w}, spec: {size: 2}, status: {conditions: [{type: C, status: "True"}]}}
  has: {/status: $status, /spec/size: 2}
- call: APPLY widgets/missing/status?fieldManager=me
  body: {metadata: {name: missing}, status: {conditions: [{type: A, status: "True"}]}}
  error: [404, NotFound, 'widgets.model.test "missing" not found']

built_in_lists_are_merged_by_key:
- {call: POST /api/v1/nodes, body: {metadata: {name: applied-$namespace}}}
- call: APPLY /api/v1/nodes/applied-$namespace/status?fieldManager=one
  body:
    apiVersion: v1
    kind: Node
    metadata: {name: applied-$namespace}
    status: {conditions: [{type: A, status: "True"}]}
- call: APPLY /api/v1/nodes/applied-$namespace/status?fieldManager=two
  body:
    apiVersion: v1
    kind: Node
    metadata: {name: applied-$namespace}
    status: {conditions: [{type: B, status: "True"}]}
  has: {/status/conditions/1/status: "True", /status/conditions/2: null}
- {call: DELETE /api/v1/nodes/applied-$namespace}

apply_with_stale_version_or_uid_conflicts:
- call: APPLY configmaps/a?fieldManager=me
  body: {metadata: {name: a, uid: old}, data: {x: "1"}}
  error: [409, Conflict, uid mismatch]
- call: APPLY configmaps/a?fieldManager=me
  body: {metadata: {name: a}, data: {x: "1"}}
  save: {version: /metadata/resourceVersion}
- call: APPLY configmaps/a?fieldManager=me
  body: {metadata: {name: a, resourceVersion: "1"}, data: {x: "1"}}
  error: [409, Conflict, has been modified]
- call: APPLY configmaps/a?fieldManager=me
  body: {metadata: {name: a, resourceVersion: $version}, data: {x: "2"}}
  has: {/data/x: "2"}

malformed_applies_are_rejected:
- call: APPLY widgets/w
  body: {metadata: {name: w}}
  error: [422, Invalid, "fieldManager: Required value"]
- call: APPLY widgets/w?fieldManager=me
  body: {metadata: {name: w}, spec: {typo: 1}}
  error: [500, "", ".spec.typo: field not declared in schema"]
- call: APPLY widgets/w?fieldManager=me
  body: {metadata: {name: w}, spec: {ports: [{name: a}, {name: a}]}}
  error: [500, "", 'duplicate entries for key [name="a"]']
- call: APPLY widgets/w?fieldManager=me
  body: {metadata: {name: w, managedFields: []}}
  error: [400, BadRequest, metadata.managedFields must be nil]

ownership_is_kept_between_versions:
- {call: "APPLY widgets/w?fieldManager=me", body: {metadata: {name: w}, spec: {size: 1, texts: {a: "1"}}}}
- call: APPLY /apis/model.test/v1beta1/namespaces/$namespace/widgets/w?fieldManager=me
  body: {apiVersion: model.test/v1beta1, kind: Widget, metadata: {name: w}, spec: {size: 1}}
  has: {/spec/texts: null, /metadata/managedFields/0/apiVersion: model.test/v1beta1}
  owners: [[me, Apply, null, {"f:spec": {"f:size": {}}}]]

deletion_returns_status:
- {call: POST widgets, body: {metadata: {name: w}}, save: {uid: /metadata/uid}}
- call: DELETE widgets/w
  has: {/status: Success, /details: {name: w, group: model.test, kind: widgets, uid: $uid}}
- {call: GET widgets/w, code: 404}

preconditions_are_checked:
- call: POST configmaps
  body: {metadata: {name: a}}
  save: {uid: /metadata/uid, version: /metadata/resourceVersion}
- {call: DELETE configmaps/a, body: {preconditions: {uid: other}}, error: [409, Conflict, in the precondition]}
- call: DELETE configmaps/a
  body: {preconditions: {resourceVersion: "1"}}
  error: [409, Conflict, in the precondition]
- {call: DELETE configmaps/a, body: {preconditions: {uid: $uid, resourceVersion: $version}}}

finalizers_delay_deletion:
- call: POST widgets
  body: {metadata: {name: w, finalizers: [model.test/a, model.test/b]}, spec: {size: 1}}
- call: DELETE widgets/w
  has: {/metadata/deletionGracePeriodSeconds: 0, /metadata/generation: 2}
  save: {marked: "", time: /metadata/deletionTimestamp}
- {call: DELETE widgets/w, has: {"": $marked}}
- call: MERGE widgets/w
  body: {metadata: {finalizers: [model.test/a, model.test/b, model.test/c]}}
  error: [422, Invalid, no new finalizers can be added if the object is being deleted]
- {call: MERGE widgets/w, body: {metadata: {finalizers: [model.test/b]}}}
- {call: GET widgets/w, code: 200}
- {call: MERGE widgets/w, body: {metadata: {finalizers: null}}}
- {call: GET widgets/w, code: 404}

background_deletion_deletes_dependents:
- {call: POST widgets, body: {metadata: {name: owner}}, save: {uid: /metadata/uid}}
- call: POST configmaps
  body:
    metadata: {name: one, ownerReferences: [&owner {apiVersion: model.test/v1, kind: Widget, name: owner, uid: $uid}]}
- {call: POST configmaps, body: {metadata: {name: other, ownerReferences: [*owner]}}}
- {call: DELETE widgets/owner, body: {propagationPolicy: Background}}
- {call: GET configmaps/one, code: 404}
- {call: GET configmaps/other, code: 404}

dependent_with_other_owner_is_kept:
- {call: POST widgets, body: {metadata: {name: owner}}, save: {uid: /metadata/uid}}
- {call: POST widgets, body: {metadata: {name: second}}, save: {second: /metadata/uid}}
- call: POST configmaps
  body:
    metadata:
      name: other
      ownerReferences:
      - {apiVersion: model.test/v1, kind: Widget, name: owner, uid: $uid}
      - {apiVersion: model.test/v1, kind: Widget, name: second, uid: $second}
- {call: DELETE widgets/owner, body: {propagationPolicy: Background}}
- {call: GET configmaps/other, has: {/metadata/ownerReferences/0/name: second, /metadata/ownerReferences/1: null}}

namespace_is_deleted_with_its_objects:
- {call: POST /api/v1/namespaces, body: {metadata: {name: $namespace-2}}}
- call: POST /api/v1/namespaces/$namespace-2/configmaps
  body: {metadata: {name: a, finalizers: [model.test/f]}}
- {call: DELETE /api/v1/namespaces/$namespace-2, has: {/status/phase: Terminating}}
- call: POST /api/v1/namespaces/$namespace-2/configmaps
  body: {metadata: {name: b}}
  error: [403, Forbidden, because it is being terminated]
  has: {/details/causes/0/reason: NamespaceTerminating}
- {call: MERGE /api/v1/namespaces/$namespace-2/configmaps/a, body: {metadata: {finalizers: null}}}
- {call: GET /api/v1/namespaces/$namespace-2, code: 404}

lists_are_sorted_by_name:
- {call: POST widgets, body: {metadata: {name: b}}}
- {call: POST widgets, body: {metadata: {name: a.b}}}
- {call: POST widgets, body: {metadata: {name: a-b}}}
- {call: POST widgets, body: {metadata: {name: ab}}}
- call: GET widgets
  has:
    /kind: WidgetList
    /items/0/kind: Widget
    /items/0/metadata/name: a-b
    /items/1/metadata/name: a.b
    /items/2/metadata/name: ab
    /items/3/metadata/name: b
    /items/4: null
- {call: POST configmaps, body: {metadata: {name: a}}}
- {call: "GET configmaps?fieldSelector=metadata.name%3Da", has: {/kind: ConfigMapList, /items/0/kind: null}}

lists_at_resource_versions:
- {call: POST widgets, body: {metadata: {name: a}}}
- {call: POST widgets, body: {metadata: {name: b}}}
# The watch cache of a real server may be older.
- {call: "GET widgets?resourceVersion=0", has: {/items/0/metadata/name: a, /items/1/metadata/name: b}}
- {call: "GET widgets?resourceVersion=9000000000", error: [504, Timeout, "Too large resource version: 9000000000"]}

selectors_filter_lists:
- {call: POST secrets, body: {metadata: {name: a, labels: {app: x, "n": "1"}}, type: A}}
- {call: POST secrets, body: {metadata: {name: b, labels: {app: "y"}}, type: B}}
- {call: POST secrets, body: {metadata: {name: c}, type: B}}
- {call: "GET secrets?labelSelector=app%3Dx", has: {/items/0/metadata/name: a, /items/1: null}}
- {call: "GET secrets?labelSelector=app%3D%3Dx,!missing", has: {/items/0/metadata/name: a, /items/1: null}}
- {call: "GET secrets?labelSelector=app", has: {/items/0/metadata/name: a, /items/1/metadata/name: b, /items/2: null}}
- {call: "GET secrets?labelSelector=missing%20in%20(x)", has: {/items/0: null}}
- {call: "GET secrets?labelSelector=app%20in%20(x,y),n!%3D1", has: {/items/0/metadata/name: b, /items/1: null}}
- {call: "GET secrets?fieldSelector=metadata.name%3Db", has: {/items/0/metadata/name: b, /items/1: null}}
- {call: "GET secrets?fieldSelector=type%3DB,metadata.name!%3Dc", has: {/items/0/metadata/name: b, /items/1: null}}
- {call: "GET secrets?labelSelector=!app", has: {/items/0/metadata/name: c, /items/1: null}}
- call: GET secrets?labelSelector=app%20notin%20(x)
  has: {/items/0/metadata/name: b, /items/1/metadata/name: c, /items/2: null}
- call: GET widgets?fieldSelector=spec.size%3D1
  error: [400, BadRequest, "field label not supported: spec.size"]
- {call: "GET widgets?labelSelector=a%20on%20(b)", code: 400}
- {call: "GET widgets?labelSelector=a%20in%20(b", code: 400}
- {call: "GET widgets?labelSelector=%3Dx", code: 400}
- {call: "GET widgets?labelSelector=a%20b", code: 400}
