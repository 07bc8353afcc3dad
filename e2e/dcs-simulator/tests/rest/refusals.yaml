# Calls that VRM refuses. The simulator must refuse whatever a real site refuses. `calls.rs` describes the fields.

unknown_paths_and_objects:
- {call: GET /nothing, status: 404, error: 10000001}
- {call: PATCH /vms, status: 405, error: 10000001}
- {call: GET /volumes/abc, error: 10000001}
- {call: GET /vms/abc, error: 10300001}
- {call: GET /vms/i-0000FFFF, error: 10300001}
- {call: GET /volumes/1, error: 10420004}
- {call: GET /tasks/1, error: 10000008}
- {call: GET /clusters/99, error: 10300028}
- {call: GET /hosts/1, error: 10000008}
- {call: GET /hosts/1/datastores, error: 10000008}
- {call: GET /datastores/99, error: 10410006}
- {call: GET /datastores/99/file, error: 10410006}
- {call: GET /dvswitchs/9/portgroups, error: 10540010}
- {call: GET /dvswitchs/1/portgroups/99, error: 10540108}

invalid_and_unsupported_filters:
- {call: "GET /vms?limit=0", error: 10000001}
- {call: "GET /vms?limit=101", error: 10000001}
- {call: "GET /vms?offset=-1", error: 10000001}
- {call: "GET /vms?isTemplate=maybe", error: 10000001}
- {call: "GET /vms?detail=3", error: 10000001}
- {call: "GET /vms?orderField=name", error: 10000001}
- {call: "GET /vms?orderField=mac&order=ASC", error: 10000001}
- {call: "GET /vms?templateUrn=$site:vms:i-000004A1", error: 10000001}
- {call: "GET /vms?drsRuleIndex=1", error: 10000001}
- {call: "GET /vms?vmurns=$site:vms:i-000004A1&name=a", error: 10000001}
- {call: "GET /vms?scope=somewhere", error: 10300624}
- {call: "GET /vms?scope=urn:sites:FFFFFFFF:volumes:901", error: 10300624}
- {call: "GET /tasks?status=done", error: 10000001}
- {call: "GET /tasks?scope=$site:volumes:901", error: 10300624}
- {call: GET /volumes, error: 10000001}
- {call: "GET /volumes?limit=10", error: 10000001}
- {call: "GET /volumes?limit=10&offset=0&name=", error: 10000001}
- {call: "GET /volumes?limit=10&offset=0&attachstatus=2", error: 10000001}
- {call: "GET /volumes?limit=10&offset=0&customProperty=a&name=b", error: 10000001}
- {call: "GET /volumes?limit=10&offset=0&volUrns=$site:volumes:1&uuid=a", error: 10000001}
- {call: "GET /volumes?limit=10&offset=0&scope=$site:vms:i-000004A1", error: 10300624}
- {call: "GET /datastores?shareType=1", error: 10000001}
- {call: "GET /datastores?scope=$site:vms:i-000004A1", error: 10300624}
- {call: "GET /datastores?scope=$site:datastorecluster:99", error: 10410488}
- {call: "GET /clusters?parentObjUrn=$site:hosts:101", error: 10300624}
- {call: "GET /folder?type=7", error: 10000001}
- {call: "GET /folder?type=1&parentObjUrn=$site:folders:9", error: 10300621}

invalid_clones:
- {call: POST /volumes, body: {quantityGB: 10, datastoreUrn: $store}, save: {volume: /urn}}
- call: POST $template/action/clone
  refused:
  - [10000001, {name: $x257}]
  - [10000001, {description: $x1025}]
  - [10000001, {vmConfig: {cpu: {quantity: 65}}}]
  - [10000001, {vmConfig: {cpu: {}}}]
  - [10000001, {vmConfig: {memory: {quantityMB: 127}}}]
  - [10000001, {isLinkClone: true}]
  - [10000001, {clonedVmUUID: 3f0b6a52000040008000000000000001}]
  - [10000001, {clonedVmUUID: "{3f0b6a52-0000-4000-8000-000000000001}"}]
  - [10300067, {location: "$site:hosts:101"}]
  - [10300067, {location: "$site:clusters:99"}]
  - [10300067, {isBindingHost: true}]
  - [10000001, {customProperties: {k: $x257}}]
  - [10300624, {parentObjUrn: "$site:clusters:17"}]
  - [10300621, {parentObjUrn: "$site:folders:9"}]
  - [10300010, {vmConfig: {disks: []}}]
  - [10300010, {vmConfig: {disks: [{sequenceNum: 2, quantityGB: 1, datastoreUrn: $store}]}}]
  - [10300070, {vmConfig: {disks: [&disk {sequenceNum: 1, quantityGB: 1, datastoreUrn: $store}, *disk]}}]
  - [10300010, {vmConfig: {disks: [*disk, {sequenceNum: 2}]}}]
  - [10300010, {vmConfig: {disks: [*disk, {sequenceNum: 2, datastoreUrn: $store}]}}]
  - [10000001, {vmConfig: {disks: [*disk, {quantityGB: 1}]}}]
  - [10300010, {vmConfig: {disks: [{sequenceNum: 1, datastoreUrn: $store, isDataCopy: false}]}}]
  - [10300010, {vmConfig: {disks: [{sequenceNum: 1, datastoreUrn: $store, volumeUrn: $volume}]}}]
  - [10420004, {vmConfig: {disks: [*disk, {sequenceNum: 2, volumeUrn: "$site:volumes:1"}]}}]
  - - 10300010
    - vmConfig: {disks: [*disk, {sequenceNum: 2, volumeUrn: $volume}, {sequenceNum: 3, volumeUrn: $volume}]}
  - [10300070, {vmConfig: {disks: [*disk, {sequenceNum: 0, quantityGB: 1, datastoreUrn: $store}]}}]
  - [10300070, {vmConfig: {disks: [*disk, {sequenceNum: 26, quantityGB: 1, datastoreUrn: $store}]}}]
  - [10300070, {vmConfig: {disks: [*disk, {sequenceNum: 3, quantityGB: 1, datastoreUrn: $store, pciType: IDE}]}}]
  - [10300424, {vmConfig: {disks: [*disk, {sequenceNum: 2, quantityGB: 1, datastoreUrn: $store, pciType: NVME}]}}]
  - [10000001, {vmConfig: {disks: [*disk, {sequenceNum: 2, quantityGB: 70000, datastoreUrn: $store}]}}]
  - [10410003, {vmConfig: {disks: [*disk, {sequenceNum: 2, quantityGB: 60000, datastoreUrn: $store}]}}]
  - [10410006, {vmConfig: {disks: [*disk, {sequenceNum: 2, quantityGB: 1, datastoreUrn: "$site:datastores:99"}]}}]
  - [10300624, {vmConfig: {disks: [*disk, {sequenceNum: 2, quantityGB: 1, datastoreUrn: "$site:datastorecluster:5"}]}}]
  - [10300012, {vmConfig: {nics: [{name: other}]}}]
  - [10300012, {vmConfig: {nics: [{name: a, sequenceNum: 0}, {name: a, sequenceNum: 1}]}}]
  - [10540108, {vmConfig: {nics: [{name: Network Adapter 0, portGroupUrn: "$site:dvswitchs:1:portgroups:99"}]}}]
  - [10300342, {vmCustomization: {hostname: "12345"}}]
  - [10300355, {vmCustomization: {nicSpecification: []}}]
  - [10300012, {vmCustomization: {nicSpecification: [{sequenceNum: 0}]}}]
  - [10300349, {vmCustomization: {nicSpecification: [{sequenceNum: 1, ip: 10.0.0.256}]}}]
  - [10300343, {cdRomProtocol: cifs, cdRomDevicePath: //a/b.iso}]
  - [10800110, {cdRomProtocol: file, cdRomDevicePath: 8@none.iso}]
- {call: GET /vms, has: {/total: 1}}
- {call: "GET /tasks?type=DeployVM", has: {/total: 0}}
- {call: POST $template/action/clone, body: &used {clonedVmUUID: 3f0b6a52-0000-4000-8000-000000000001}}
- {call: POST $template/action/clone, body: *used, error: 10300451}

changes_of_a_vm_and_its_template_during_a_clone:
- {call: POST /volumes, body: {quantityGB: 10, datastoreUrn: $store}, save: {volume: /urn}}
- {call: POST control/task-faults, body: {task: DeployVM, times: 1, stallAt: 40}}
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {vm: /uri}, is_stalled: true}
- {call: POST $vm/action/start, error: 10300162}
- {call: POST $vm/action/stop, error: 10300162}
- {call: POST $vm/action/attachvol, body: {volUrn: $volume}, error: 10300162}
- {call: DELETE $vm, error: 10300162}
- {call: PUT $vm, body: {name: other}, error: 10300162}
- {call: POST $vm/action/clone, body: {}, error: 10300162}
- {call: POST $template/action/start, error: 10300169}
- {call: POST $template/action/attachvol, body: {volUrn: $volume}, error: 10300170}
- {call: DELETE $template, error: 10300133}
- {call: PUT $template, body: {isTemplate: false}, error: 10300133}
- {call: POST control/tasks/resume}

changes_of_a_vm_that_is_cloned:
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {vm: /uri}}
- {call: POST control/task-faults, body: {task: CloneVM, times: 1, stallAt: 40}}
- {call: POST $vm/action/clone, body: {autoBoot: false}, save: {task: /taskUri}, is_stalled: true}
- {call: POST $vm/action/start, error: 10300133}
- {call: DELETE $vm, error: 10300133}
- {call: POST control/tasks/resume}
- {call: GET $task, has: {/status: success}}
- {call: POST $vm/action/start}
- {call: POST $vm/action/clone, body: {}, error: 10300320}
- {call: POST $template/action/start, error: 10300021}

operations_in_a_wrong_power_state:
- {call: PATCH control/policy, body: {toolsWithoutGuest: false}}
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {vm: /uri}}
- {call: POST /volumes, body: {quantityGB: 1, datastoreUrn: $store}, save: {volume: /urn}}
- {call: POST $vm/action/stop, error: 10300092}
- {call: POST $vm/action/reboot, error: 10300015}
- {call: POST $vm/action/pause, error: 10300015}
- {call: POST $vm/action/dance, error: 10000001}
- {call: "DELETE $vm?isReserveDisks=2", error: 10000001}
- {call: "DELETE $vm?isReserveDisks=1&isFormat=1", error: 10000001}
- {call: "DELETE $vm?holdTime=1441", error: 10000001}
- {call: "DELETE $vm?vmBin=1", error: 10300015}
- {call: "DELETE $vm?isOnlyDeleteDisksInDB=1", error: 10000001}
- {call: PUT $vm, body: {cpu: {quantity: 4}, memory: {quantityMB: 4096}}, error: 10000001}
- {call: PUT $vm, body: {externalUuid: ABC}, error: 10000001}
- {call: POST $vm/action/start}
- {call: POST $vm/action/start, error: 10300094}
- {call: POST $vm/action/stop, body: {mode: gently}, error: 10000001}
- {call: POST $vm/action/stop, error: 10300026}
- {call: POST $vm/action/reboot, body: {mode: safe}, error: 10300026}
- {call: PUT $vm, body: {cpu: {quantity: 4}}, error: 10300320}
- {call: DELETE $vm, error: 102212808}
- {call: POST $vm/action/pause}
- {call: POST $vm/action/start, error: 10300015}
- {call: POST $vm/action/attachvol, body: {volUrn: $volume}, error: 10300331}
- {call: DELETE $vm, error: 102212808}
- {call: POST $vm/action/stop, body: {mode: force}}
- {call: "DELETE $vm?holdTime=24"}
- {call: POST $vm/action/start, error: 10300015}
- {call: DELETE $vm, error: 10300015}
- {call: "DELETE $vm?vmBin=1"}
- {call: DELETE $vm, error: 10300001}

invalid_volumes:
- {call: POST control/datastores, body: {name: a, capacityGb: 20000, storageType: LOCALPOME, thin: false}}
- {call: POST control/datastores, body: {name: b, capacityGb: 20000, storageType: eVol}}
- call: POST /volumes
  refused:
  - [10000001, []]
  - [10000001, {quantityGB: "40", datastoreUrn: $store}]
  - [10000001, {datastoreUrn: $store}]
  - [10300624, {quantityGB: 1}]
  - [10410006, {quantityGB: 1, datastoreUrn: "$site:datastores:99"}]
  - [10000001, {quantityGB: 70000, isThin: true, datastoreUrn: $store}]
  - [10420037, {quantityGB: 20000, datastoreUrn: $store}]
  - [10420045, {quantityGB: 1, isThin: true, datastoreUrn: "$site:datastores:11"}]
  - [10000001, {quantityGB: 16384, datastoreUrn: "$site:datastores:11"}]
  - [10420066, {quantityGB: 1, datastoreUrn: "$site:datastores:12"}]
  - [10000001, {quantityGB: 1, datastoreUrn: $store, name: $x257}]
  - [10420071, {quantityGB: 1, datastoreUrn: $store, type: share}]
  - [10300624, {quantityGB: 1, datastoreUrn: "$site:datastorecluster:5"}]
  - - 10110001
    - quantityGB: 1
      datastoreUrn: $store
      customProperties: {a: v, b: v, c: v, d: v, e: v, f: v, g: v, h: v, i: v, j: v, k: v}
- {call: PUT control/datastores/ds-san-1, body: {status: READONLY}}
- {call: POST /volumes, body: {quantityGB: 1, datastoreUrn: $store}, error: 10410154}
- {call: PUT control/datastores/ds-san-1, body: {status: ABNORMAL}}
- {call: POST /volumes, body: {quantityGB: 1, datastoreUrn: $store}, error: 10410052}
# Only that of the VM template.
- {call: "GET /volumes?limit=10&offset=0", has: {/total: 1}}

invalid_operations_on_attached_volumes:
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {one: /uri}}
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {other: /uri}}
- {call: POST /volumes, body: {quantityGB: 10, datastoreUrn: $store}, save: {free: /urn}}
- {call: POST /volumes, body: {quantityGB: 10, datastoreUrn: $store}, save: {attached: /urn, volume: /uri}}
- {call: POST $one/action/attachvol, body: {volUrn: $attached, pciType: VIRTIO, sequenceNum: 4}}
- {call: GET $one, save: {system: /vmConfig/disks/0/volumeUrn}}
- call: POST $one/action/attachvol
  refused:
  - [10300624, {}]
  - [10420004, {volUrn: "$site:volumes:1"}]
  - [10300424, {volUrn: $free, pciType: NVME, sequenceNum: 5}]
  - [10300070, {volUrn: $free, pciType: VIRTIO, sequenceNum: 4}]
  - [10300070, {volUrn: $free, pciType: VIRTIO, sequenceNum: 0}]
  - [10300070, {volUrn: $free, pciType: VIRTIO, sequenceNum: 26}]
  - [10300070, {volUrn: $free, pciType: IDE, sequenceNum: 3}]
  - [10300070, {volUrn: $free, pciType: IDE, sequenceNum: 4}]
  - [10300070, {volUrn: $free, pciType: SCSI, sequenceNum: 61}]
  - [10300076, {volUrn: $attached, pciType: VIRTIO, sequenceNum: 5}]
- {call: POST $other/action/attachvol, body: {volUrn: $attached, sequenceNum: 5}, error: 10300074}
- {call: POST $template/action/attachvol, body: {volUrn: $free, sequenceNum: 5}, error: 10300170}
- {call: POST $other/action/detachvol, body: {volUrn: $attached}, error: 10300037}
- {call: POST $one/action/detachvol, body: {volUrn: $free}, error: 10300330}
- {call: POST $one/action/detachvol, body: {volUrn: $system}, error: 10300165}
- {call: DELETE $volume, error: 10420009}
- {call: "DELETE $volume?isFormat=2", error: 10000001}
- {call: POST $volume/action/expandVol, body: {size: 20480}, error: 10420142}
- {call: PUT $volume, body: {type: share}, error: 10420071}
- call: POST /volumes/queryby/custom-properties
  refused:
  - [10000001, {condition: {name: a}}]
  - [10000001, {condition: {name: a, value: b}, limit: 101}]
- call: POST $one/action/expandvol
  refused:
  - [10000001, {volUrn: $attached, size: 20481}]
  - [10300323, {volUrn: $attached, size: 10240}]
  - [10300321, {volUrn: $free, size: 20480}]
- {call: POST $other/action/expandvol, body: {volUrn: $attached, size: 20480}, error: 10300322}
- {call: PATCH control/policy, body: {release: r6}}
- {call: POST $one/action/attachvol, body: {volUrn: $free, pciType: VIRTIO, sequenceNum: 5}, error: 10300424}
- call: POST $template/action/clone
  refused:
  - [10300424, {vmConfig: {disks: [{sequenceNum: 1, datastoreUrn: $store, pciType: VIRTIO}]}}]
- {call: PATCH control/policy, body: {release: fc881, diskHotPlug: false, diskHotUnplug: false}}
- {call: POST $one/action/start}
- {call: POST $one/action/attachvol, body: {volUrn: $free, sequenceNum: 5}, error: 10300320}
- {call: POST $one/action/detachvol, body: {volUrn: $attached}, error: 10300569}

invalid_operations_on_media:
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {vm: /uri}}
- {call: UPLOAD a.iso}
- {call: GET /datastores/8/file, save: {file: /files/0/id}}
- call: POST $vm/action/attachCdrom
  refused:
  - [10301035, {protocol: file}]
  - [10301035, {devicePath: "", protocol: file, attachAtPowerOn: true}]
  - [10301035, {devicePath: a.iso, protocol: file, attachAtPowerOn: true}]
  - [10300343, {devicePath: 8@a.iso, protocol: datastore, attachAtPowerOn: true}]
  - [10301035, {devicePath: /share/a.iso, protocol: cifs, attachAtPowerOn: true}]
  - [10300015, {devicePath: //host/share/a.iso, protocol: cifs}]
  - [10300015, {devicePath: 8@a.iso, protocol: file}]
- {call: POST $template/action/attachCdrom, body: {devicePath: 8@a.iso, protocol: file}, error: 10300170}
- {call: POST $vm/action/detachCdrom, error: 10300034}
- call: POST $vm/action/attachCdrom
  body: {devicePath: 8@missing.iso, protocol: file, attachAtPowerOn: true}
  error: 10800110
- {call: POST $vm/action/attachCdrom, body: &medium {devicePath: 8@a.iso, protocol: file, attachAtPowerOn: true}}
- {call: POST $vm/action/attachCdrom, body: *medium, error: 10300033}
- {call: POST $vm/action/detachCdrom, error: 10300015}
- {call: DELETE /datastores/8/file/$file, error: 10410232}
- {call: POST $vm/action/start}
- {call: DELETE /datastores/8/file/$file, error: 10410232}
- {call: POST $vm/action/detachCdrom}
- {call: DELETE /datastores/8/file/$file, has: {"": {}}}

invalid_files:
- {call: UPLOAD existing.iso}
- {call: PUT control/datastores/ds-san-2, body: {uploads: false}}
- {call: POST /datastores/99/applyUpload, body: {fileName: a.iso, fileSize: 1}, error: 10410006}
- {call: POST /datastores/9/applyUpload, body: {fileName: a.iso, fileSize: 1}, error: 10000001}
- call: POST /datastores/8/applyUpload
  refused:
  - [10000001, {fileName: a.iso}]
  - [10000001, {fileName: a.iso, fileSize: "1"}]
  - [10000001, {fileName: a.iso, fileSize: 0}]
  - [10410003, {fileName: a.iso, fileSize: 1125899906842624}]
  - [10000001, {fileName: "", fileSize: 1}]
  - [10000001, {fileName: ../a.iso, fileSize: 1}]
  - [10000001, {fileName: 8@a.iso, fileSize: 1}]
  - [10000001, {fileName: $x257, fileSize: 1}]
  - [10300381, {fileName: existing.iso, fileSize: 1}]
- {call: DELETE /datastores/99/applyUpload, body: {hostId: 101}, error: 10410006}
- {call: DELETE /datastores/8/file/1, error: 10000008}

invalid_drs_rules:
- {call: PATCH control/policy, body: {ruleMaxVms: 2}}
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {a: /urn}}
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {b: /urn}}
- {call: POST $template/action/clone, body: {autoBoot: false}, save: {c: /urn}}
- call: PUT /clusters/17
  body:
    drsSetting:
      drsRules:
      - {operationType: 2, ruleName: first, ruleType: 2, vms: [&a {urn: $a, name: m}, &b {urn: $b, name: m}]}
  has: {"": {}}
- {call: GET control/rules, has: {/0/name: first, /0/index: 1, /0/vms/1: i-000004A3}}
- call: PUT /clusters/17
  refused:
  - [10300128, {drsSetting: {drsRules: [{operationType: 2, ruleName: first, ruleType: 2}]}}]
  - [10300126, {drsSetting: {drsRules: [{operationType: 2, ruleName: "", ruleType: 2}]}}]
  - [10300126, {drsSetting: {drsRules: [{operationType: 2, ruleName: "a:b", ruleType: 2}]}}]
  - [10300126, {drsSetting: {drsRules: [{operationType: 2, ruleName: $x256, ruleType: 2}]}}]
  - [10300125, {drsSetting: {drsRules: [{operationType: 2, ruleName: second, ruleType: 3}]}}]
  - - 10300136
    - drsSetting: {drsRules: [{operationType: 2, ruleName: second, ruleType: 2, vms: [*a, *b, {urn: $c, name: m}]}]}
  - - 10300129
    - drsSetting:
        drsRules: [{operationType: 2, ruleName: second, ruleType: 2, vms: [{urn: "$site:vms:i-00000001", name: m}]}]
  - [10300246, {drsSetting: {drsRules: [{operationType: 2, ruleName: second, ruleType: 1, vms: [*a, *b]}]}}]
  - [10300135, {drsSetting: {drsRules: [{operationType: 1, ruleName: first, ruleType: 2}]}}]
  - [10300125, {drsSetting: {drsRules: [{operationType: 1, ruleIndex: 1, ruleType: 1}]}}]
  - [10300130, {drsSetting: {drsRules: [{operationType: 1, ruleIndex: 9, ruleType: 2}]}}]
  - [10300135, {drsSetting: {drsRules: [{operationType: 0}]}}]
  - [10300130, {drsSetting: {drsRules: [{operationType: 0, ruleIndex: 9}]}}]
  - [10300127, {drsSetting: {drsRules: [{operationType: 3}]}}]
  - [10300127, {drsSetting: {drsRules: [{}]}}]
  - [10000001, {drsSetting: {drsRules: [{operationType: "2"}]}}]
  # No operation is applied if one of them is refused.
  - - 10300128
    - drsSetting:
        drsRules:
        - {operationType: 2, ruleName: valid, ruleType: 2}
        - {operationType: 2, ruleName: first, ruleType: 2}
- call: PUT /clusters/99
  body: {drsSetting: {drsRules: [{operationType: 2, ruleName: x, ruleType: 2}]}}
  error: 10300028
- call: PUT /clusters/17
  body:
    drsSetting:
      drsRules:
      - {operationType: 2, ruleType: 2, ruleName: rule-2}
      - {operationType: 2, ruleType: 2, ruleName: rule-3}
      - {operationType: 2, ruleType: 2, ruleName: rule-4}
      - {operationType: 2, ruleType: 2, ruleName: rule-5}
      - {operationType: 2, ruleType: 2, ruleName: rule-6}
      - {operationType: 2, ruleType: 2, ruleName: rule-7}
      - {operationType: 2, ruleType: 2, ruleName: rule-8}
      - {operationType: 2, ruleType: 2, ruleName: rule-9}
      - {operationType: 2, ruleType: 2, ruleName: rule-10}
      - {operationType: 2, ruleType: 2, ruleName: rule-11}
      - {operationType: 2, ruleType: 2, ruleName: rule-12}
      - {operationType: 2, ruleType: 2, ruleName: rule-13}
      - {operationType: 2, ruleType: 2, ruleName: rule-14}
      - {operationType: 2, ruleType: 2, ruleName: rule-15}
      - {operationType: 2, ruleType: 2, ruleName: rule-16}
      - {operationType: 2, ruleType: 2, ruleName: rule-17}
      - {operationType: 2, ruleType: 2, ruleName: rule-18}
      - {operationType: 2, ruleType: 2, ruleName: rule-19}
      - {operationType: 2, ruleType: 2, ruleName: rule-20}
  has: {"": {}}
- call: PUT /clusters/17
  refused:
  - [10300137, {drsSetting: {drsRules: [{operationType: 2, ruleType: 2, ruleName: one-too-many}]}}]

calls_without_a_valid_token_or_site:
- {call: GET /service/versions, headers: {}, has: {/versions/0/version: v8.1}}
- {call: GET /service/sites, headers: {}, status: 401, error: 10000002}
- {call: GET /service/sites/FFFFFFFF/vms, headers: {X-Auth-Token: $token}, error: 10000020}
- {call: POST control/clock/advance, body: {ms: 600001}}
- {call: GET /vms, status: 401, error: 10000002}

calls_after_the_logout:
- {call: DELETE /service/session, headers: {X-Auth-Token: $token}}
- {call: GET /vms, status: 401, error: 10000002}
- {call: DELETE /service/session, headers: {X-Auth-Token: $token}, status: 401, error: 10000002}

calls_without_a_supported_version:
- {call: GET /service/sites, headers: {X-Auth-Token: $token, Accept: application/json}, error: 10000022}
- {call: GET /service/sites, headers: {X-Auth-Token: $token, Accept: application/json;version=}, error: 10000022}
- {call: GET /service/sites, headers: {X-Auth-Token: $token, Accept: application/json;version=9.9}, error: 10000022}
- {call: GET /service/sites, headers: {X-Auth-Token: $token, Accept: application/json;version=v8.0}}
- {call: GET /service/sites, headers: {X-Auth-Token: $token, Accept: "*/*", version: "8.1"}}

changes_by_other_users_than_administrators:
- call: POST /service/session
  headers: {X-Auth-User: audrey, X-Auth-Key: Auditor@1, X-ENCRYPT-ALGORITHM: "1"}
  save: {auditor: /token}
- {call: GET /service/sites/5A1C0D3E/vms, headers: {X-Auth-Token: $auditor}, has: {/total: 1}}
- call: DELETE /service/sites/5A1C0D3E$template
  headers: {X-Auth-Token: $auditor}
  status: 500
  error: 10000003
- call: POST /service/sites/5A1C0D3E/volumes
  headers: {X-Auth-Token: $auditor}
  body: {quantityGB: 1, datastoreUrn: $store}
  status: 500
  error: 10000003
- call: POST /service/sites/5A1C0D3E/tasks/1/cancel
  headers: {X-Auth-Token: $auditor}
  status: 500
  error: 10000003

more_sessions_than_a_user_may_have:
- call: POST /service/session
  headers: {X-Auth-User: audrey, X-Auth-Key: Auditor@1, X-ENCRYPT-ALGORITHM: "1"}
- call: POST /service/session
  headers: {X-Auth-User: audrey, X-Auth-Key: Auditor@1, X-ENCRYPT-ALGORITHM: "1"}
  error: 10100112
- {call: POST control/sessions/expire}
- call: POST /service/session
  headers: {X-Auth-User: audrey, X-Auth-Key: Auditor@1, X-ENCRYPT-ALGORITHM: "1"}

logins_of_a_locked_user:
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: wrong, X-ENCRYPT-ALGORITHM: "1"}
  error: 10100103
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: wrong, X-ENCRYPT-ALGORITHM: "1"}
  error: 10100103
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: wrong, X-ENCRYPT-ALGORITHM: "1"}
  error: 10100103
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: wrong, X-ENCRYPT-ALGORITHM: "1"}
  error: 10100103
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: wrong, X-ENCRYPT-ALGORITHM: "1"}
  error: 10100113
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1"}
  error: 10100116
- {call: POST control/clock/advance, body: {ms: 300001}}
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1"}

logins_with_wrong_headers:
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-ENCRYPT-ALGORITHM: "1"}
  error: 10000001
- call: POST /service/session
  headers: {X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1"}
  error: 10000001
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "2"}
  error: 10000001
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1", X-Auth-UserType: "3"}
  error: 10000001
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1", X-Auth-AuthType: "2"}
  error: 10000001
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1", X-Auth-AuthType: "1"}
  error: 10100112
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1", X-Auth-UserType: "1"}
  error: 10100342
- call: POST /service/session
  headers: {X-Auth-User: dora, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1", X-Auth-UserType: "1"}
  error: 10100343
- call: POST /service/session
  headers: {X-Auth-User: rolf, X-Auth-Key: Roleless@1, X-ENCRYPT-ALGORITHM: "1"}
  error: 10100354
- call: POST /service/session
  headers: {X-Auth-User: petra, X-Auth-Key: Portal@1, X-ENCRYPT-ALGORITHM: "1"}
  error: 10100380
# The header of release 6 has another spelling.
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRIPT-ALGORITHM: "1"}
  error: 10100103
- {call: GET control/counters, has: {/logins: 12, /failedLogins: 11}}

logins_by_the_state_of_the_account:
- {call: PUT control/users/basalt, body: {account: locked}}
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1"}
  error: 10100117
- {call: PUT control/users/basalt, body: {account: notActivated}}
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1"}
  error: 10100353
- {call: PUT control/users/basalt, body: {account: expired}}
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1"}
  status: 200
  error: 10100109
- {call: PUT control/users/basalt, body: {account: mustChange}}
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1"}
  status: 200
  error: 10100108
- {call: PUT control/users/basalt, body: {account: new}}
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1"}
  error: 10000041
# This is only a warning.
- {call: PUT control/users/basalt, body: {account: expiresSoon}}
- call: POST /service/session
  headers: {X-Auth-User: basalt, X-Auth-Key: Basalt@12345, X-ENCRYPT-ALGORITHM: "1"}
  status: 200
  error: 10100110
  save: {token: /token}
