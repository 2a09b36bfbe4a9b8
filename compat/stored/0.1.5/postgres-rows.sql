INSERT INTO floors VALUES ('ledger/af0adb94626245098664c9022ca050bd/0', 2);
INSERT INTO receipts VALUES ('ledger/af0adb94626245098664c9022ca050bd/0', 3);
INSERT INTO receipts VALUES ('ledger/af0adb94626245098664c9022ca050bd/0', 4);
INSERT INTO accounts VALUES ('a', 9);
INSERT INTO accounts VALUES ('b', 2);
INSERT INTO rejected VALUES ('payments/0/4', E'\\x64', E'\\x74656e', 'invalid input syntax for type bigint: "ten"');
