//! The conversations of real clients, with the fields that they send and need.

use super::super::enums::Operation::{
    Activate, AddAttribute, Create, CreateKeyPair, Decrypt, Destroy, DiscoverVersions, Encrypt, Get, GetAttributeList,
    GetAttributes, Locate, ModifyAttribute, Query, ReKey, Register, Revoke,
};
use super::super::tags;
use super::super::ttlv::{Value, Writer};
use super::{AES_KEY, Client, aes, ask_for, attribute, create, id, name, register_secret};

/// A name with the length that DSM uses.
const LONG_NAME: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef\
                         0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

fn functions(writer: &mut Writer, functions: std::ops::RangeInclusive<u32>) {
    functions.for_each(|function| writer.enumeration(tags::QUERY_FUNCTION, function));
}

fn revoke(writer: &mut Writer, key: &str, reason: u32) {
    id(writer, key);
    writer.structure(tags::REVOCATION_REASON, |writer| writer.enumeration(tags::REVOCATION_REASON_CODE, reason));
}

fn text(writer: &mut Writer, name: &str, value: &str) {
    attribute(writer, name, Value::Text(value));
}

#[tokio::test]
async fn vcenter() {
    let mut vcenter = Client::new(1).with_active_keys();
    vcenter
        .talk(&[
            (
                DiscoverVersions,
                |_, _| {},
                "Protocol Version (Protocol Version Major 1, Protocol Version Minor 4), \
                 Protocol Version (Protocol Version Major 1, Protocol Version Minor 3), \
                 Protocol Version (Protocol Version Major 1, Protocol Version Minor 2), \
                 Protocol Version (Protocol Version Major 1, Protocol Version Minor 1), \
                 Protocol Version (Protocol Version Major 1, Protocol Version Minor 0)",
            ),
            (Query, |_, writer| functions(writer, 3..=3), "Vendor Identification `keymesh`, Server Information ()"),
            (Create, |_, writer| create(writer, |_| {}), "Object Type 2, Unique Identifier #0"),
            (GetAttributes, |ids, writer| ask_for(writer, &ids[0], &["x-Product_Version"]), "Unique Identifier #0"),
        ])
        .await;

    let add = vcenter.message(&[
        (AddAttribute, |ids, writer| {
            id(writer, &ids[0]);
            text(writer, "x-Product_Version", "7.0.3 build-19480866");
        }),
        (AddAttribute, |ids, writer| {
            id(writer, &ids[0]);
            text(writer, "x-Vendor", "VMware, Inc.");
        }),
        (AddAttribute, |ids, writer| {
            id(writer, &ids[0]);
            text(writer, "x-Product", "VMware vSphere");
        }),
    ]);
    let added = |name: &str, value: &str| {
        format!("Unique Identifier #0, Attribute (Attribute Name `{name}`, Attribute Value `{value}`)")
    };
    let expected = [
        added("x-Product_Version", "7.0.3 build-19480866"),
        added("x-Vendor", "VMware, Inc."),
        added("x-Product", "VMware vSphere"),
    ];
    assert_eq!(vcenter.send(&add).await, expected);

    vcenter
        .talk(&[
            (
                GetAttributes,
                |ids, writer| ask_for(writer, &ids[0], &["State"]),
                "Unique Identifier #0, Attribute (Attribute Name `State`, Attribute Value 2)",
            ),
            (Get, |ids, writer| id(writer, &ids[0]), AES_KEY),
        ])
        .await;
}

#[tokio::test]
async fn synology_dsm() {
    Client::new(2)
        .talk(&[
            (
                Query,
                |_, writer| functions(writer, 1..=6),
                "Operation 1, Operation 2, Operation 3, Operation 4, Operation 8, Operation 10, Operation 11, \
                 Operation 12, Operation 13, Operation 14, Operation 15, Operation 18, Operation 19, Operation 20, \
                 Operation 24, Operation 30, Operation 31, Operation 32, Object Type 1, Object Type 2, Object Type 3, \
                 Object Type 4, Object Type 6, Object Type 7, Object Type 8, Vendor Identification `keymesh`, \
                 Server Information ()",
            ),
            (Locate, |_, writer| name(writer, LONG_NAME), ""),
            (
                Register,
                |_, writer| {
                    register_secret(writer, (1, 2), &[5; 32], |writer| {
                        attribute(writer, "Cryptographic Usage Mask", Value::Integer(2));
                        text(writer, "Operation Policy Name", "default");
                        name(writer, LONG_NAME);
                    });
                },
                "Unique Identifier #0",
            ),
            (
                ModifyAttribute,
                |ids, writer| {
                    id(writer, &ids[0]);
                    name(writer, "volume1");
                },
                "Unique Identifier #0, \
                 Attribute (Attribute Name `Name`, Attribute Value (Name Value `volume1`, Name Type 1))",
            ),
            (Locate, |_, writer| name(writer, "volume1"), "Unique Identifier #0"),
            (Locate, |_, writer| name(writer, LONG_NAME), ""),
            (Activate, |ids, writer| id(writer, &ids[0]), "Unique Identifier #0"),
            (
                GetAttributeList,
                |ids, writer| id(writer, &ids[0]),
                "Unique Identifier #0, Attribute Name `Unique Identifier`, Attribute Name `Object Type`, \
                 Attribute Name `State`, Attribute Name `Initial Date`, Attribute Name `Last Change Date`, \
                 Attribute Name `Cryptographic Usage Mask`, Attribute Name `Operation Policy Name`, \
                 Attribute Name `Name`, Attribute Name `Activation Date`",
            ),
            (
                GetAttributes,
                |ids, writer| ask_for(writer, &ids[0], &["Operation Policy Name", "State"]),
                "Unique Identifier #0, Attribute (Attribute Name `Operation Policy Name`, Attribute Value `default`), \
                 Attribute (Attribute Name `State`, Attribute Value 2)",
            ),
            (
                Get,
                |ids, writer| id(writer, &ids[0]),
                "Object Type 7, Unique Identifier #0, Secret Data (Secret Data Type 1, \
                 Key Block (Key Format Type 2, Key Value (Key Material 32 times 5)))",
            ),
            // It replaces a key by renaming the old one.
            (
                ModifyAttribute,
                |ids, writer| {
                    id(writer, &ids[0]);
                    name(writer, "volume1-deprecated");
                },
                "Unique Identifier #0, \
                 Attribute (Attribute Name `Name`, Attribute Value (Name Value `volume1-deprecated`, Name Type 1))",
            ),
            (
                Register,
                |_, writer| register_secret(writer, (1, 2), &[6; 32], |writer| name(writer, LONG_NAME)),
                "Unique Identifier #1",
            ),
            (Locate, |_, writer| name(writer, LONG_NAME), "Unique Identifier #1"),
        ])
        .await;
}

#[tokio::test]
async fn netapp_ontap() {
    fn describe(writer: &mut Writer, node: &str) {
        text(writer, "x-NETAPP-ClusterName", "cluster1");
        text(writer, "x-NETAPP-KeyId", node);
        for at in 0..14 {
            text(writer, &format!("x-NETAPP-Attribute{at}"), "a value of usual length, such as an identifier");
        }
    }
    Client::new(1)
        .talk(&[
            (
                Register,
                |_, writer| register_secret(writer, (1, 2), &[1; 32], |writer| describe(writer, "node-1")),
                "Unique Identifier #0",
            ),
            (
                Register,
                |_, writer| register_secret(writer, (1, 2), &[2; 32], |writer| describe(writer, "node-2")),
                "Unique Identifier #1",
            ),
            (
                Locate,
                |_, writer| {
                    text(writer, "x-NETAPP-ClusterName", "cluster1");
                    text(writer, "x-NETAPP-KeyId", "node-2");
                },
                "Unique Identifier #1",
            ),
            (Locate, |_, writer| text(writer, "x-NETAPP-KeyId", "node-3"), ""),
            (
                Get,
                |ids, writer| id(writer, &ids[1]),
                "Object Type 7, Unique Identifier #1, Secret Data (Secret Data Type 1, \
                 Key Block (Key Format Type 2, Key Value (Key Material 32 times 2)))",
            ),
        ])
        .await;
}

#[tokio::test]
async fn veeam() {
    let mut veeam = Client::new(4);
    let create = veeam.message(&[(CreateKeyPair, |_, writer| {
        writer.structure(tags::COMMON_TEMPLATE_ATTRIBUTE, |writer| {
            attribute(writer, "Cryptographic Algorithm", Value::Enumeration(4));
            attribute(writer, "Cryptographic Length", Value::Integer(2048));
            name(writer, "backup");
        });
        writer.structure(tags::PRIVATE_KEY_TEMPLATE_ATTRIBUTE, |writer| {
            attribute(writer, "Cryptographic Usage Mask", Value::Integer(8));
        });
        writer.structure(tags::PUBLIC_KEY_TEMPLATE_ATTRIBUTE, |writer| {
            attribute(writer, "Cryptographic Usage Mask", Value::Integer(4));
        });
    })]);
    veeam.talk(&[(Locate, |_, writer| name(writer, "backup"), "")]).await;
    let created = "Private Key Unique Identifier #0, Public Key Unique Identifier #1";
    assert_eq!(veeam.send(&create).await, [created]);
    veeam
        .talk(&[
            (Activate, |ids, writer| id(writer, &ids[0]), "Unique Identifier #0"),
            (Activate, |ids, writer| id(writer, &ids[1]), "Unique Identifier #1"),
            (
                Locate,
                |_, writer| {
                    name(writer, "backup");
                    attribute(writer, "Object Type", Value::Enumeration(3));
                },
                "Unique Identifier #1",
            ),
            (
                Get,
                |ids, writer| id(writer, &ids[1]),
                "Object Type 3, Unique Identifier #1, Public Key (Key Block (Key Format Type 3, \
                 Key Value (Key Material 270 bytes), Cryptographic Algorithm 4, Cryptographic Length 2048))",
            ),
            (
                Get,
                |ids, writer| {
                    id(writer, &ids[1]);
                    writer.enumeration(tags::KEY_FORMAT_TYPE, 5);
                },
                "Object Type 3, Unique Identifier #1, Public Key (Key Block (Key Format Type 5, \
                 Key Value (Key Material 294 bytes), Cryptographic Algorithm 4, Cryptographic Length 2048))",
            ),
            (Revoke, |ids, writer| revoke(writer, &ids[0], 6), "Unique Identifier #0"),
            (Destroy, |ids, writer| id(writer, &ids[0]), "Unique Identifier #0"),
        ])
        .await;
}

#[tokio::test]
async fn mongodb_driver() {
    Client::new(0)
        .talk(&[
            (
                Register,
                |_, writer| {
                    register_secret(writer, (2, 2), &[9; 96], |writer| {
                        attribute(writer, "Cryptographic Usage Mask", Value::Integer(0));
                    });
                },
                "Unique Identifier #0",
            ),
            (Activate, |ids, writer| id(writer, &ids[0]), "Unique Identifier #0"),
            (
                Get,
                |ids, writer| id(writer, &ids[0]),
                "Object Type 7, Unique Identifier #0, Secret Data (Secret Data Type 2, \
                 Key Block (Key Format Type 2, Key Value (Key Material 96 times 9)))",
            ),
        ])
        .await;
}

#[tokio::test]
async fn mongodb_driver_with_delegated_encryption() {
    fn parameters(writer: &mut Writer, is_encryption: bool) {
        writer.structure(tags::CRYPTOGRAPHIC_PARAMETERS, |writer| {
            writer.enumeration(tags::BLOCK_CIPHER_MODE, 1);
            writer.enumeration(tags::PADDING_METHOD, 3);
            writer.enumeration(tags::CRYPTOGRAPHIC_ALGORITHM, 3);
            if is_encryption {
                writer.item(tags::RANDOM_IV, Value::Boolean(true));
            }
        });
    }
    let mut driver = Client::new(2);
    driver
        .talk(&[
            (Create, |_, writer| create(writer, |_| {}), "Object Type 2, Unique Identifier #0"),
            (
                Encrypt,
                |ids, writer| {
                    id(writer, &ids[0]);
                    writer.bytes(tags::DATA, &[3; 96]);
                },
                "PermissionDenied",
            ),
            (Activate, |ids, writer| id(writer, &ids[0]), "Unique Identifier #0"),
        ])
        .await;

    let encrypt = driver.message(&[(Encrypt, |ids, writer| {
        id(writer, &ids[0]);
        parameters(writer, true);
        writer.bytes(tags::DATA, &[3; 96]);
    })]);
    let mut peer = super::Peer::new(Some(super::CERTIFICATE));
    let response = driver.server.answer(&mut peer, None, &encrypt, driver.now).await;
    assert_eq!(driver.read(&response), ["Unique Identifier #0, Data 351 bytes, IV/Counter/Nonce 16 bytes"]);
    let Value::Structure(message) = super::ttlv::parse(&response).expect("valid").value else { panic!("a message") };
    let item = message.structure(tags::BATCH_ITEM).expect("valid").expect("an item");
    let payload = item.structure(tags::RESPONSE_PAYLOAD).expect("valid").expect("a payload");
    let data = payload.bytes(tags::DATA).expect("valid").expect("data").to_vec();
    let iv = payload.bytes(tags::IV_COUNTER_NONCE).expect("valid").expect("a vector").to_vec();

    let decrypt = |driver: &Client, data: &[u8], iv: &[u8]| {
        let mut message = Writer::default();
        message.structure(tags::REQUEST_MESSAGE, |writer| {
            writer.structure(tags::REQUEST_HEADER, |writer| {
                driver.version.write(writer);
                writer.integer(tags::BATCH_COUNT, 1);
            });
            writer.structure(tags::BATCH_ITEM, |writer| {
                writer.enumeration(tags::OPERATION, Decrypt.number());
                writer.structure(tags::REQUEST_PAYLOAD, |writer| {
                    id(writer, &driver.ids[0]);
                    parameters(writer, false);
                    writer.bytes(tags::DATA, data);
                    writer.bytes(tags::IV_COUNTER_NONCE, iv);
                });
            });
        });
        message.items().to_vec()
    };
    let request = decrypt(&driver, &data, &iv);
    assert_eq!(driver.send(&request).await, ["Unique Identifier #0, Data 96 times 3"]);
    let request = decrypt(&driver, &data, &[0; 16]);
    assert_eq!(driver.send(&request).await, ["CryptographicFailure"], "another vector");

    // A client that read the key now could not decrypt this data with it.
    driver.talk(&[(Get, |ids, writer| id(writer, &ids[0]), "PermissionDenied")]).await;
}

#[tokio::test]
async fn percona_server_for_mongodb() {
    let mut percona = Client::new(0);
    percona
        .talk(&[
            (
                Register,
                |_, writer| {
                    writer.enumeration(tags::OBJECT_TYPE, 2);
                    writer.structure(tags::TEMPLATE_ATTRIBUTE, |writer| aes(writer, 256));
                    writer.structure(tags::SYMMETRIC_KEY, |writer| {
                        writer.structure(tags::KEY_BLOCK, |writer| {
                            writer.enumeration(tags::KEY_FORMAT_TYPE, 1);
                            writer.structure(tags::KEY_VALUE, |writer| writer.bytes(tags::KEY_MATERIAL, &[4; 32]));
                            writer.enumeration(tags::CRYPTOGRAPHIC_ALGORITHM, 3);
                            writer.integer(tags::CRYPTOGRAPHIC_LENGTH, 256);
                        });
                    });
                },
                "Unique Identifier #0",
            ),
            (Activate, |ids, writer| id(writer, &ids[0]), "Unique Identifier #0"),
            (
                Get,
                |ids, writer| id(writer, &ids[0]),
                "Object Type 2, Unique Identifier #0, Symmetric Key (Key Block (Key Format Type 1, \
                 Key Value (Key Material 32 times 4), Cryptographic Algorithm 3, Cryptographic Length 256))",
            ),
            (
                GetAttributes,
                |ids, writer| ask_for(writer, &ids[0], &["State"]),
                "Unique Identifier #0, Attribute (Attribute Name `State`, Attribute Value 2)",
            ),
        ])
        .await;
    // The database stops if the key is not active, so an outage must not look like that.
    percona.service.fail(Some(crate::service::ServiceError::Unavailable("2 of 3 custodians answered".to_owned())));
    percona.talk(&[(GetAttributes, |ids, writer| ask_for(writer, &ids[0], &["State"]), "GeneralFailure")]).await;
}

#[tokio::test]
async fn ceph_radosgw() {
    Client::new(0)
        .talk(&[
            (
                Create,
                |_, writer| create(writer, |writer| name(writer, "bucket")),
                "Object Type 2, Unique Identifier #0",
            ),
            (Create, |_, writer| create(writer, |writer| name(writer, "other")), "Object Type 2, Unique Identifier #1"),
            (Locate, |_, writer| name(writer, "bucket"), "Unique Identifier #0"),
            (Get, |ids, writer| id(writer, &ids[0]), AES_KEY),
        ])
        .await;
}

#[tokio::test]
async fn fortios() {
    fn find(writer: &mut Writer, key: &str) {
        writer.integer(tags::MAXIMUM_ITEMS, 1);
        writer.structure(tags::TEMPLATE_ATTRIBUTE, |writer| name(writer, key));
    }
    Client::new(0)
        .talk(&[
            (
                Create,
                |_, writer| create(writer, |writer| name(writer, "enc-in")),
                "Object Type 2, Unique Identifier #0",
            ),
            (
                Create,
                |_, writer| create(writer, |writer| name(writer, "auth-in")),
                "Object Type 2, Unique Identifier #1",
            ),
            (Locate, |_, writer| find(writer, "enc-in"), "Unique Identifier #0"),
            (Locate, |_, writer| find(writer, "auth-in"), "Unique Identifier #1"),
            (Locate, |_, writer| find(writer, "enc-out"), ""),
        ])
        .await;
}

#[tokio::test]
async fn vast() {
    Client::new(4)
        .talk(&[
            (Create, |_, writer| create(writer, |_| {}), "Object Type 2, Unique Identifier #0"),
            (
                AddAttribute,
                |ids, writer| {
                    id(writer, &ids[0]);
                    name(writer, "VAST_EKM_KEY_2_0");
                },
                "Unique Identifier #0, \
                 Attribute (Attribute Name `Name`, Attribute Value (Name Value `VAST_EKM_KEY_2_0`, Name Type 1))",
            ),
            (
                AddAttribute,
                |ids, writer| {
                    id(writer, &ids[0]);
                    text(writer, "Object Group", "group");
                },
                "Unique Identifier #0, Attribute (Attribute Name `Object Group`, Attribute Value `group`)",
            ),
            (
                AddAttribute,
                |ids, writer| {
                    id(writer, &ids[0]);
                    text(writer, "Operation Policy Name", "default");
                },
                "Unique Identifier #0, Attribute (Attribute Name `Operation Policy Name`, Attribute Value `default`)",
            ),
            (Activate, |ids, writer| id(writer, &ids[0]), "Unique Identifier #0"),
            (Locate, |_, writer| name(writer, "VAST_EKM_KEY_2_0"), "Unique Identifier #0"),
            (
                GetAttributes,
                |ids, writer| ask_for(writer, &ids[0], &["State", "Activation Date"]),
                "Unique Identifier #0, Attribute (Attribute Name `State`, Attribute Value 2), \
                 Attribute (Attribute Name `Activation Date`, Attribute Value date)",
            ),
            (ReKey, |ids, writer| id(writer, &ids[0]), "Unique Identifier #1"),
            (Locate, |_, writer| name(writer, "VAST_EKM_KEY_2_0"), "Unique Identifier #1"),
            (
                GetAttributes,
                |ids, writer| ask_for(writer, &ids[1], &["State", "Object Group"]),
                "Unique Identifier #1, Attribute (Attribute Name `State`, Attribute Value 2), \
                 Attribute (Attribute Name `Object Group`, Attribute Value `group`)",
            ),
            (
                GetAttributes,
                |ids, writer| ask_for(writer, &ids[0], &["State", "Name"]),
                "Unique Identifier #0, Attribute (Attribute Name `State`, Attribute Value 2)",
            ),
            (Destroy, |ids, writer| id(writer, &ids[0]), "PermissionDenied"),
            (Revoke, |ids, writer| revoke(writer, &ids[0], 6), "Unique Identifier #0"),
            (Destroy, |ids, writer| id(writer, &ids[0]), "Unique Identifier #0"),
            (Get, |ids, writer| id(writer, &ids[0]), "ItemNotFound"),
        ])
        .await;
}

#[tokio::test]
async fn storage_array_with_one_message() {
    let mut array = Client::new(0);
    array
        .talk(&[(
            Register,
            |_, writer| {
                register_secret(writer, (1, 1), &[8; 32], |writer| {
                    text(writer, "x-ResourceID", "san01 351538/351539");
                    attribute(writer, "x-SystemID", Value::Integer(351_538));
                });
            },
            "Unique Identifier #0",
        )])
        .await;
    let all = array.message(&[
        (Query, |_, writer| functions(writer, 2..=4)),
        (Locate, |_, writer| {
            text(writer, "x-ResourceID", "san01 351538/351539");
            attribute(writer, "x-SystemID", Value::Integer(351_538));
        }),
        (Get, |_, writer| writer.enumeration(tags::KEY_FORMAT_TYPE, 2)),
        (GetAttributes, |_, writer| {
            ["Object Type", "State", "x-SystemID"].iter().for_each(|name| writer.text(tags::ATTRIBUTE_NAME, name));
        }),
    ]);
    let expected = [
        "Object Type 1, Object Type 2, Object Type 3, Object Type 4, Object Type 6, Object Type 7, Object Type 8, \
         Vendor Identification `keymesh`, Server Information ()",
        "Unique Identifier #0",
        "Object Type 7, Unique Identifier #0, Secret Data (Secret Data Type 1, \
         Key Block (Key Format Type 2, Key Value (Key Material 32 times 8)))",
        "Unique Identifier #0, Attribute (Attribute Name `Object Type`, Attribute Value 7), \
         Attribute (Attribute Name `State`, Attribute Value 1), \
         Attribute (Attribute Name `x-SystemID`, Attribute Value 351538)",
    ];
    assert_eq!(array.send(&all).await, expected);
}

/// The case `SASED-M-2` of OASIS: a storage array with drives that encrypt themselves.
#[tokio::test]
async fn storage_array_with_a_template() {
    fn find_template(writer: &mut Writer) {
        name(writer, "template1");
        attribute(writer, "Object Type", Value::Enumeration(6));
    }
    Client::new(0)
        .talk(&[
            (Locate, |_, writer| find_template(writer), ""),
            (
                Register,
                |_, writer| {
                    writer.enumeration(tags::OBJECT_TYPE, 6);
                    writer.structure(tags::TEMPLATE_ATTRIBUTE, |_| {});
                    writer.structure(tags::TEMPLATE, |writer| {
                        text(writer, "Object Group", "group1");
                        text(writer, "x-CustomAttribute1", "CustomValue1");
                        name(writer, "template1");
                    });
                },
                "Unique Identifier #0",
            ),
            (
                Register,
                |_, writer| {
                    register_secret(writer, (1, 2), &[42; 32], |writer| {
                        writer.structure(tags::NAME, |writer| {
                            writer.text(tags::NAME_VALUE, "template1");
                            writer.enumeration(tags::NAME_TYPE, 1);
                        });
                        text(writer, "x-CustomAttribute3", "CustomValue3");
                        name(writer, "name1");
                    });
                },
                "Unique Identifier #1",
            ),
            (
                Locate,
                |_, writer| {
                    text(writer, "Object Group", "group1");
                    attribute(writer, "Object Type", Value::Enumeration(7));
                },
                "Unique Identifier #1",
            ),
            (
                GetAttributes,
                |ids, writer| ask_for(writer, &ids[1], &["x-CustomAttribute1", "x-CustomAttribute3", "Name"]),
                "Unique Identifier #1, \
                 Attribute (Attribute Name `x-CustomAttribute1`, Attribute Value `CustomValue1`), \
                 Attribute (Attribute Name `x-CustomAttribute3`, Attribute Value `CustomValue3`), \
                 Attribute (Attribute Name `Name`, Attribute Value (Name Value `name1`, Name Type 1))",
            ),
            (Destroy, |ids, writer| id(writer, &ids[1]), "Unique Identifier #1"),
            (Locate, |_, writer| find_template(writer), "Unique Identifier #0"),
            (Destroy, |ids, writer| id(writer, &ids[0]), "Unique Identifier #0"),
        ])
        .await;
}
