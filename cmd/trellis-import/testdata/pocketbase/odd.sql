-- Records whose fields have names and values that entities and users cannot have as they are.
CREATE TABLE `_collections` (`id` TEXT, `system` BOOLEAN, `type` TEXT, `name` TEXT, `fields` JSON);
CREATE TABLE `members` (`id` TEXT, `username` TEXT, `email` TEXT, `password` TEXT, `verified` BOOLEAN, `activated` TEXT, `name` JSON, `friend` TEXT);
CREATE TABLE `places` (`id` TEXT, `type` TEXT, `originalType` TEXT, `created` TEXT, `updated` TEXT, `from` JSON, `to` JSON, `many` JSON, `due` TEXT, `extra` JSON);
CREATE TABLE `nothing` (`id` TEXT);

INSERT INTO _collections VALUES
	('c1', 0, 'auth', 'members', '[{"name":"id","type":"text"},{"name":"username","type":"text"},{"name":"email","type":"email"},{"name":"password","type":"password"},{"name":"verified","type":"bool"},{"name":"activated","type":"text"},{"name":"name","type":"json"},{"name":"friend","type":"relation","collectionId":"c1","maxSelect":1}]'),
	('c2', 0, 'base', 'places', '[{"name":"id","type":"text"},{"name":"type","type":"text"},{"name":"originalType","type":"text"},{"name":"created","type":"autodate"},{"name":"updated","type":"text"},{"name":"from","type":"geoPoint"},{"name":"to","type":"geoPoint"},{"name":"many","type":"relation","collectionId":"c2","maxSelect":9},{"name":"due","type":"date"},{"name":"extra","type":"json"}]'),
	('c3', 0, 'base', 'nothing', '[{"name":"id","type":"text"}]');
INSERT INTO members VALUES ('u1', 'lee', '', '', 0, 'no', '{"first":"Lee"}', 'u1'), ('u2', '', '', '', 0, '', NULL, '');
INSERT INTO places VALUES ('p1', 't', 'o', '2024-02-03 10:00:00.123Z', 'never', '{"lon":2,"lat":1}', '{"lon":4,"lat":3}', '["p1"]', 'soon', '{"a.b":1,"n":12345678901234567890,"list":[-12345678901234567890,-9223372036854775808]}');
